"""Runs the commands of docs/guides/kubernetes.md as they are written.

Each `sh` block of the guide follows a comment `<!-- test: NAME -->`. A block runs in bash, in a
scratch directory that has `deploy`. Files that one block writes are there for the next.
"""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import tempfile
import textwrap
from dataclasses import dataclass

from . import images, s3
from .layout import REPOSITORY, log_path, world_directory
from .waiting import Failure, require, say

PAGE = REPOSITORY / "docs/guides/kubernetes.md"
BLOCK = re.compile(
    r"(?:<!-- test: (?P<name>[\w-]+) -->\s*?\n)? *```(?P<language>\w*)\n(?P<text>.*?)^ *```", re.S | re.M
)
SHELLS = {"sh", "bash", "shell", "console"}

# The placeholders that have the same value in all scenarios.
VARIABLES = {"IMAGE_REPOSITORY": images.ANNALS, "BUCKET": s3.BUCKET}

# The names of the blocks that this process has run.
executed = set()


@dataclass
class Block:
    text: str
    is_command: bool


def blocks():
    """The named blocks. Raises a Failure if a block of commands has no name, or a name is used twice."""
    page = PAGE.read_text()
    found = {}
    for match in BLOCK.finditer(page):
        is_command = match["language"] in SHELLS
        place = f"{PAGE.relative_to(REPOSITORY)}:{page.count(chr(10), 0, match.start()) + 1}"
        require(match["name"] or not is_command, f"{place}: this block needs a comment <!-- test: NAME -->")
        require(match["name"] not in found, f"{place}: another block is also named {match['name']}")
        if match["name"]:
            found[match["name"]] = Block(textwrap.dedent(match["text"]), is_command)
    return found


def command_names():
    return {name for name, block in blocks().items() if block.is_command}


def text(name):
    named = blocks()
    require(name in named, f"the guide has no block named {name}")
    return named[name].text


def directory():
    """The working directory of the reader."""
    path = world_directory() / "reader"
    if not path.exists():
        path.mkdir()
        (path / "deploy").symlink_to(REPOSITORY / "deploy")
    return path


def forget_files():
    shutil.rmtree(directory())


def run(name, seconds=900, **variables):
    """Runs a block, and returns its output. Raises a Failure if one of its commands fails."""
    return start(name, **variables).finish(seconds)


def start(name, **variables):
    """Starts a block without waiting for it. `variables` are the placeholders that the reader would set."""
    say(f"guide: {name}")
    executed.add(name)
    return Running(name, text(name), variables)


class Running:
    """A block that is running. As a context manager, it is interrupted at the end, as with Ctrl-C."""

    def __init__(self, name, commands, variables):
        self._name = name
        self._commands = commands
        self._output = tempfile.TemporaryFile("a+")
        self._process = subprocess.Popen(
            ["bash", "-euo", "pipefail", "-c", commands],
            cwd=directory(),
            env=os.environ | VARIABLES | variables,
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )

    def is_running(self):
        return self._process.poll() is None

    def output(self):
        self._output.seek(0)
        return self._output.read()

    def finish(self, seconds=900):
        with self:
            try:
                status = self._process.wait(seconds)
            except subprocess.TimeoutExpired:
                raise Failure(f"the block {self._name} did not end within {seconds} s:\n{self.output()}") from None
        require(status == 0, f"the block {self._name} exited with code {status}:\n{self._commands}\n{self.output()}")
        return self.output()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        with log_path("guide").open("a") as log:
            log.write(f"=== {self._name}\n{self._commands}---\n{self.output()}\n")
