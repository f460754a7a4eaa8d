"""The checks of `run --check`, which need no cluster."""

import ast

from . import guide
from .layout import HARNESS, REPOSITORY
from .load import compare
from .waiting import expect_failure, require


def guide_is_covered():
    """Requires that the scenarios name exactly the guide's blocks of commands."""
    used = set()
    for path in (HARNESS / "kubetest/scenarios").glob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Call) and ast.unparse(node.func) in ("guide.run", "guide.start"):
                used.add(ast.literal_eval(node.args[0]))

    page = guide.PAGE.relative_to(REPOSITORY)
    commands = guide.command_names()
    require(commands <= used, f"no scenario runs these blocks of {page}: {', '.join(sorted(commands - used))}")
    require(used <= commands, f"scenarios run blocks that {page} does not have: {', '.join(sorted(used - commands))}")
    print(f"each of the {len(commands)} blocks of commands in {page} is in a scenario")


def comparison_finds_differences():
    """Requires that the comparison of appends with the stream rejects each kind of damage."""
    first, second, third = ({"revision": number, "id": f"id-{number}", "data": "{}"} for number in range(3))
    unknown = third | {"error": "deadline exceeded"}

    # An append that failed may or may not have been written.
    compare([first, second, unknown], [first, second])
    compare([first, second, unknown], [first, second, third])

    damaged_streams = [
        [],
        [first],
        [second, first],
        [first, second, second],
        [first, second, third],
        [first, second | {"id": "other"}],
        [first, second | {"data": "[]"}],
    ]
    for events in damaged_streams:
        expect_failure(lambda: compare([first, second], events))
    expect_failure(lambda: compare([], []))
