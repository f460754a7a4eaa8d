"""The summary at the end of a run."""

import re

from . import skips
from .schedule import Verdict

SLOWEST_TESTS = 30
EXCERPT_LINES = 40

# How nextest, pytest and node:test print a test's duration, and its unit in seconds.
DURATION_FORMATS = [
    (re.compile(r"^ +(?:PASS|FAIL|LEAK) \[ *(?P<time>[\d.]+)s\] (?:\(.*?\) )?(?P<test>.+)$", re.MULTILINE), 1),
    (re.compile(r"^(?P<time>[\d.]+)s (?:call|setup) +(?P<test>.+)$", re.MULTILINE), 1),
    (re.compile(r"^ *[✔✖] (?P<test>.+) \((?P<time>[\d.]+)ms\)$", re.MULTILINE), 0.001),
]
FAILURE_LINE = re.compile(r"FAILED|^ *FAIL |^ *TIMEOUT |^error|panicked at|^again: |^ *✖")


def is_over_budget(result):
    """A background step waits for the others, so only its CPU time says what it costs."""
    seconds = result.cpu_seconds if result.step.background else result.wall_seconds
    return seconds > result.step.budget


def durations(output):
    """Returns the seconds that each test in a step's output took."""
    seconds_by_test = {}
    for pattern, unit in DURATION_FORMATS:
        for match in pattern.finditer(output):
            seconds = float(match["time"]) * unit
            seconds_by_test[match["test"]] = max(seconds, seconds_by_test.get(match["test"], 0))
    return seconds_by_test


def print_slowest_tests(results):
    tests = []
    for result in results:
        tests += [(seconds, result.step.name, test) for test, seconds in durations(result.output()).items()]
    if tests:
        print("\n=== the slowest tests")
    for seconds, step, test in sorted(tests, reverse=True)[:SLOWEST_TESTS]:
        print(f"{seconds:6.0f} s  {step}: {test}")


def print_steps(results, total_seconds):
    print(f"\n{'step':28} {'':7} {'wall s':>6} {'CPU s':>6} {'budget':>6} {'skips':>5}")
    for result in results:
        step = result.step
        times = f"{result.wall_seconds:6.0f} {result.cpu_seconds:6.0f} {step.budget:6}"
        flag = "  OVER BUDGET" if is_over_budget(result) else ""
        print(f"{step.name:28} {result.verdict.value:7} {times} {len(skips.of(result)) or '':5}{flag}".rstrip())
    cpu_seconds = sum(result.cpu_seconds for result in results)
    print(f"{'total':28} {'':7} {total_seconds:6.0f} {cpu_seconds:6.0f}")


def print_unlisted_skips(unlisted):
    if unlisted:
        print("\n=== tests that did not run, and that tests/skips.toml does not list")
    for skip in unlisted:
        print(f"{skip.step}: {skip.test}: {skip.reason}")


def print_failures(results):
    """Repeats the failures, because CI systems often show only the end of the output."""
    for result in results:
        if result.verdict is not Verdict.FAILED:
            continue
        lines = result.output().splitlines()
        excerpt = [line for line in lines if FAILURE_LINE.search(line)][-EXCERPT_LINES:] + lines[-10:]
        print(f"\n=== {result.step.name} has failed. Its log: {result.log}")
        for line in dict.fromkeys(excerpt):
            print(line[:200])
