"""The command line of tests/kubernetes/run. This process stays on the host."""

import argparse
import os
import re
import signal
import sys
from pathlib import Path

from . import host, images, programs, runner, self_check, versions
from .layout import REPOSITORY
from .waiting import Failure, require, say
from .worlds import World

EXIT_FAILED = 1
EXIT_UNSUPPORTED = 77  # as in Automake and Meson, for a test that cannot run
EXIT_INTERRUPTED = 130

USAGE = """
  %(prog)s BINARY [SCENARIO...]     run scenarios, by default all
  %(prog)s BINARY --up              start a cluster, and keep it until Ctrl-C or --down
  %(prog)s --in [COMMAND...]        run a command or a shell in that cluster; try `world --help`
  %(prog)s BINARY --image TAG       load another build into it, as annals/annals:TAG
  %(prog)s --down                   stop it
  %(prog)s --list | --check"""


def parse_arguments():
    parser = argparse.ArgumentParser(
        prog="tests/kubernetes/run",
        usage=USAGE,
        epilog=f"Exit codes: {EXIT_FAILED} a test failed, 2 invalid arguments, {EXIT_UNSUPPORTED} this machine cannot run the cluster.",
    )
    parser.add_argument("binary", nargs="?", type=Path, metavar="BINARY", help="annals, with annals-connect beside it")
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO")
    parser.add_argument("--name", help="the name of the world, to use several at once")
    parser.add_argument(
        "--out", type=Path, default=REPOSITORY / "target/kubernetes", help="where to keep the logs of failures"
    )
    modes = parser.add_mutually_exclusive_group()
    modes.add_argument("--up", action="store_true", help=argparse.SUPPRESS)
    modes.add_argument("--in", dest="command", nargs=argparse.REMAINDER, help=argparse.SUPPRESS)
    modes.add_argument("--image", help=argparse.SUPPRESS)
    modes.add_argument("--down", action="store_true", help=argparse.SUPPRESS)
    modes.add_argument("--list", action="store_true", help="list the scenarios")
    modes.add_argument("--check", action="store_true", help="check that each command of the guide is in a scenario")

    # argparse would end the command of --in at a `--`, which `kubectl exec` needs.
    words = sys.argv[1:]
    command_start = words.index("--in") + 1 if "--in" in words else len(words)
    arguments = parser.parse_args(words[:command_start])
    if "--in" in words:
        arguments.command = words[command_start:]

    needs_binary = not (arguments.down or arguments.list or arguments.check or arguments.command is not None)
    if needs_binary and not (arguments.binary and arguments.binary.is_file()):
        parser.error("give the path of an annals binary")
    if arguments.scenarios and (arguments.up or arguments.image):
        parser.error("to run scenarios in a cluster that stays up, use: --in world run SCENARIO...")
    for name in arguments.scenarios:
        if name not in runner.SCENARIOS:
            parser.error(f"unknown scenario: {name} (see --list)")
    for name in (arguments.name, arguments.image):
        if name is not None and not re.fullmatch(r"\w[\w.-]*", name):
            parser.error(f"invalid name: {name!r} (use letters, digits, dots and dashes)")
    return arguments


def add_image(world, tag, archive):
    link = world.directory / "images" / f"{tag}.tar"
    link.unlink(missing_ok=True)
    link.symlink_to(archive)


def run_world(world, arguments):
    """Runs a world to its end, and verifies that the host is unchanged."""
    host.check_basics()
    binary = arguments.binary.resolve()
    names = [] if arguments.up else arguments.scenarios or list(runner.SCENARIOS)

    with world.owned():
        installed = programs.install()
        host.check_kernel()

        # Everything that needs the host's network happens before the world starts.
        images.write_toolbox(world.directory / "toolbox.tar", installed.catatonit)
        archive = images.annals(binary)
        for tag in (versions.current(), versions.NEXT):
            add_image(world, tag, archive)
        (world.directory / "bin").mkdir()
        (world.directory / "bin/annals").symlink_to(binary)

        before = host.snapshot()
        try:
            status = world.run(installed, [arguments.out.resolve() / world.name, *names])
        except KeyboardInterrupt:
            status = 0 if arguments.up else EXIT_INTERRUPTED

    changes = host.changes_since(before)
    require(not changes, "the host has changed during the run:\n" + "\n".join(changes))
    say("the world is removed, and the host's settings are unchanged")
    return status


def main():
    arguments = parse_arguments()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    interactive = World(arguments.name or "default")

    if arguments.list:
        for name, scenario in runner.SCENARIOS.items():
            print(f"{name:20} {scenario.summary}")
        return 0
    if arguments.check:
        self_check.guide_is_covered()
        self_check.comparison_finds_differences()
        return 0
    if arguments.command is not None:
        signal.signal(signal.SIGINT, lambda *_: None)  # Ctrl-C is for the command.
        return interactive.enter(arguments.command or ["bash", "--norc"])
    if arguments.down:
        interactive.stop()
        return 0
    if arguments.image:
        interactive.enter(["true"])
        add_image(interactive, arguments.image, images.annals(arguments.binary.resolve()))
        return interactive.enter(["world", "import-images"])
    if arguments.up:
        return run_world(interactive, arguments)
    return run_world(World(arguments.name or f"run-{os.getpid()}"), arguments)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except host.Unsupported as reason:
        print(f"tests/kubernetes/run: this machine cannot run the cluster: {reason}", file=sys.stderr)
        sys.exit(EXIT_UNSUPPORTED)
    except Failure as failure:
        print(f"tests/kubernetes/run: {failure}", file=sys.stderr)
        sys.exit(EXIT_FAILED)
    except KeyboardInterrupt:
        sys.exit(EXIT_INTERRUPTED)
