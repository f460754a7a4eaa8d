"""Reads the commands of the manual, and what pages.toml says about them."""

import dataclasses
import fnmatch
import re
import subprocess
import textwrap
import tomllib
from pathlib import Path

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
ENTRIES = tomllib.loads((HERE / "pages.toml").read_text())
BLOCK = re.compile(r"^( *)```(\w*)[^\n]*\n(.*?)^\1```", re.DOTALL | re.MULTILINE)


@dataclasses.dataclass
class Page:
    name: str
    entry: dict
    blocks: list[str]
    command_blocks: list[str]

    @classmethod
    def read(cls, name):
        entry = {}
        for pattern, values in ENTRIES.items():
            if fnmatch.fnmatch(name, pattern):
                entry |= values

        page = cls(name, entry, [], [])
        for _, language, indented in BLOCK.findall((ROOT / "docs" / name).read_text()):
            block = textwrap.dedent(indented)
            page.blocks.append(block)
            if language in ("sh", "bash", "shell") or block.startswith("$ "):
                page.command_blocks.append(block)
        return page

    def blocks_to_run(self):
        listed = (*self.entry.get("elsewhere", {}), *self.entry.get("not_run", {}))
        return [block for block in self.command_blocks if not block.startswith(listed)]

    def commands(self):
        return [command for block in self.blocks_to_run() for command in split(block)]


def pages():
    names = re.findall(r"\]\((.*\.md)\)", (ROOT / "docs/SUMMARY.md").read_text())
    return [Page.read(name) for name in names]


def split(block):
    """Returns the commands of a block. In a block with prompts, all other lines are output."""
    has_prompts = block.startswith("$ ")
    commands = []
    command = ""
    for line in block.splitlines(keepends=True):
        if not command and has_prompts:
            if not line.startswith("$ "):
                continue
            line = line.removeprefix("$ ")
        command += line
        if is_complete(command):
            commands.append(command.strip())
            command = ""
    assert not command, f"this command is incomplete: {command}"
    return [command for command in commands if command]


def is_complete(command):
    # Bash only warns of a here-document without an end.
    parsed = subprocess.run(["bash", "-n"], input=command, capture_output=True, text=True)
    return not parsed.stderr and not command.endswith("\\\n")
