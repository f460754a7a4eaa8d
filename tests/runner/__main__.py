"""The command line of scripts/test, which describes the arguments."""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from . import ledger, report, schedule, skips, steps
from .schedule import Verdict
from .steps import ROOT, UsageError

EXIT_FAILED = 1
EXIT_USAGE = 2
EXIT_INTERRUPTED = 130
FAILED_LOG_LINES = 300
SECONDS_PER_DAY = 24 * 3600

STARTED = time.monotonic()


def say(message):
    minutes, seconds = divmod(int(time.monotonic() - STARTED), 60)
    print(f"{minutes:3}:{seconds:02} {message}", flush=True)


def slice_of_the_day(all_steps):
    """Rotates with the date of the commit, so a red slice does not disappear with the next commit."""
    committed = ledger.git(ROOT, "log", "-1", "--format=%ct").stdout.strip()
    return steps.rotating_slice(all_steps, int(committed or time.time()) // SECONDS_PER_DAY)


def select(all_steps, arguments):
    selected = [] if arguments else steps.in_tiers(all_steps, "default")
    for argument in arguments:
        if argument == "all":
            selected += [*steps.in_tiers(all_steps, "default", "ci"), slice_of_the_day(all_steps)]
        elif argument == "slice":
            selected.append(slice_of_the_day(all_steps))
        else:
            selected.append(steps.named(all_steps, argument))
    return steps.with_prerequisites(all_steps, selected)


def print_list(all_steps):
    for tier in steps.TIERS:
        print(f"{tier}:")
        for step in steps.in_tiers(all_steps, tier):
            print(f"  {step.name:16} {step.about}")


def check_ledger(all_steps):
    """Prints the state of each long run. Returns whether all of them allow a release."""
    long_runs = ledger.Ledger()
    is_complete = True
    for step in steps.in_tiers(all_steps, "long"):
        objection = long_runs.objection(step)
        print(f"{step.name:16} {objection or 'passed, and is up to date'}")
        is_complete = is_complete and objection is None
    return is_complete


def target_directory():
    metadata = subprocess.check_output(["cargo", "metadata", "--format-version=1", "--no-deps"], cwd=ROOT)
    return Path(json.loads(metadata)["target_directory"])


def step_environment(target):
    return {
        **os.environ,
        "target": str(target),
        "annals": str(target / "debug/annals"),
        "TEST_PROGRAMS": str(target / "debug"),
        "CARGO_TERM_COLOR": "never",
        "PYTEST_ADDOPTS": f"{os.environ.get('PYTEST_ADDOPTS', '')} --durations={report.SLOWEST_TESTS}",
    }


def record_long_run(result, commit, listed_skips):
    """Writes the entry of a long run. `commit` is the one that the working tree equalled at the start."""
    long_runs = ledger.Ledger()
    name = result.step.name
    if variables := ledger.altering_variables(os.environ):
        say(f"{name}: not recorded in the ledger, because {variables[0]} is set")
    elif commit is None or commit != long_runs.tested_commit():
        say(f"{name}: not recorded in the ledger, because the working tree has changes. `.ci/run {name}` tests a copy")
    else:
        if result.verdict is Verdict.FAILED:
            outcome = "failed"
        elif skips.unlisted(result, listed_skips):
            outcome = "skipped tests"
        else:
            outcome = ledger.PASSED
        long_runs.record(name, commit, result.wall_seconds, outcome)
        say(f"{name}: recorded as {outcome!r}. Commit {ledger.RELATIVE_PATH}")


def run(selected):
    """Runs the steps and prints the summary. Returns whether the run counts as passed, and its results."""
    listed_skips = skips.load_listed()
    commit = ledger.Ledger().tested_commit()
    options = sorted({f"--with-{need}" for step in selected for need in step.needs})
    if subprocess.call([ROOT / "scripts/setup", *options]) != 0:
        return False, []

    def finished(result):
        if result.verdict in (Verdict.FAILED, Verdict.SKIPPED):
            print("\n".join(result.output().splitlines()[-FAILED_LOG_LINES:]))
        times = f"{result.wall_seconds:.0f} s, with {result.cpu_seconds:.0f} s of CPU time"
        say(f"{result.step.name}: {result.verdict.value} after {times}")
        if result.step.tier == "long" and result.verdict in (Verdict.PASSED, Verdict.FAILED):
            record_long_run(result, commit, listed_skips)

    target = target_directory()
    logs = target / "test-logs"
    say(f"each step writes its output to {logs}")
    cores = len(os.sched_getaffinity(0))
    results = schedule.run(selected, logs, step_environment(target), cores, say, finished)

    unlisted = [skip for result in results for skip in skips.unlisted(result, listed_skips)]
    report.print_slowest_tests(results)
    report.print_steps(results, time.monotonic() - STARTED)
    report.print_unlisted_skips(unlisted)
    report.print_failures(results)

    # A contributor's machine may be unable to run a test, but that of CI must run them all.
    failed = {result.step.name for result in results if result.verdict in (Verdict.FAILED, Verdict.BLOCKED)}
    if os.environ.get("CI"):
        failed |= {skip.step for skip in unlisted}
    skipped = {result.step.name for result in results if result.verdict is Verdict.SKIPPED} - failed
    passed = len(results) - len(failed) - len(skipped)
    print(f"\nsteps: {passed} passed, {len(failed)} failed, {len(skipped)} skipped")
    return not failed, results


def run_stalest(all_steps):
    """Runs the stalest long run that this machine can run. Returns whether it has passed."""
    for long_run in ledger.Ledger().stalest_first(steps.in_tiers(all_steps, "long")):
        has_passed, results = run(steps.with_prerequisites(all_steps, [long_run]))
        if results and results[-1].verdict is not Verdict.SKIPPED:
            return has_passed
        say(f"{long_run.name} cannot run on this machine")
    return False


def main(arguments):
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:  # as under nohup
            signal.signal(number, signal.default_int_handler)
    all_steps = steps.load()

    if arguments == ["--list"]:
        print_list(all_steps)
        return 0
    if arguments == ["--ledger"]:
        return 0 if check_ledger(all_steps) else EXIT_FAILED
    if arguments == ["stalest"]:
        return 0 if run_stalest(all_steps) else EXIT_FAILED
    has_passed, _ = run(select(all_steps, arguments))
    return 0 if has_passed else EXIT_FAILED


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except UsageError as error:
        print(f"scripts/test: {error}", file=sys.stderr)
        sys.exit(EXIT_USAGE)
    except KeyboardInterrupt:
        sys.exit(EXIT_INTERRUPTED)
