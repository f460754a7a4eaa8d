"""Runs steps from one queue, as many at a time as the cores allow.

Invariants:

- A step starts only after its prerequisites have passed. Every other step runs even if one has failed.
- The `cores` of the running steps add up to at most those of the machine, unless one runs alone.
- Background steps do not count. They run one at a time, with a low priority, and use the CPU time that
  the others leave. Compilation belongs there, so that tests do not wait for Cargo's lock.
"""

import contextlib
import enum
import os
import signal
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from .steps import ROOT, Step

EXIT_UNSUPPORTED = 77  # as in Automake and Meson, for a test that this machine cannot run
BACKGROUND_NICENESS = 5
POLL_SECONDS = 0.1
PROGRESS_SECONDS = 60
# A harness gets this long to remove its mounts, namespaces and processes.
CLEANUP_SECONDS = 30

_SKIPS_DIRECTORY = tempfile.TemporaryDirectory(prefix="annals-skips-")


class Verdict(enum.Enum):
    PASSED = "passed"
    FAILED = "FAILED"
    SKIPPED = "SKIPPED"
    BLOCKED = "BLOCKED"  # A prerequisite did not pass.


@dataclass
class Result:
    step: Step
    verdict: Verdict
    log: Path
    skips_file: Path
    wall_seconds: float = 0.0
    # Of the processes that were waited for. Daemons and orphans are missing.
    cpu_seconds: float = 0.0

    def output(self):
        return self.log.read_text(errors="replace")


def next_to_start(waiting, running, passed, cores):
    """Returns a waiting step that may start now, or None."""
    ready = [step for step in waiting if passed.issuperset(step.after)]

    background = [step for step in ready if step.background]
    if background and not any(step.background for step in running):
        return background[0]

    # A step that fits does not overtake one that does not, which would then wait for all smaller ones.
    foreground = [step for step in ready if not step.background]
    reserved = sum(step.cores for step in running if not step.background)
    if foreground and (reserved == 0 or round(reserved + foreground[0].cores, 2) <= cores):
        return foreground[0]
    return None


class Process:
    """A running step, in a session of its own.

    Linux shares the CPU equally between sessions (see "autogroup" in sched(7)). A step with many threads
    therefore cannot starve another, nor that step's compactions, which a node runs at the lowest priority.
    """

    def __init__(self, step, directory, environment):
        self.step = step
        self.result = _new_result(step, directory)
        self.started = time.monotonic()
        self.stopped_at = None

        command = ["bash", "-euo", "pipefail", "-c", step.run]
        # Steps run at the same time, and two of them may run the same scenario. PATH cannot hold a colon.
        own_directory = self.result.log.with_name(step.name.replace(":", "-"))
        with open(self.result.log, "w") as log:
            self.child = subprocess.Popen(
                command,
                cwd=ROOT,
                env={**environment, "TEST_SKIPS": str(self.result.skips_file), "out": str(own_directory)},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                preexec_fn=_lower_priority if step.background else None,
            )

    def elapsed(self):
        return time.monotonic() - self.started

    def stop(self):
        """Asks the step to end. `poll` kills it if it does not."""
        if self.stopped_at is None:
            self.stopped_at = time.monotonic()
            self._signal(signal.SIGTERM)

    def poll(self):
        """Returns the result once the step has ended, and None until then."""
        if self.step.seconds_max is not None and self.elapsed() > self.step.seconds_max:
            self.stop()
        if self.stopped_at is not None and time.monotonic() - self.stopped_at > CLEANUP_SECONDS:
            self._signal(signal.SIGKILL)

        # Unlike Popen.poll, wait4 returns the CPU time.
        if self.child.returncode is None:
            pid, status, usage = os.wait4(self.child.pid, os.WNOHANG)
            if pid == 0:
                return None
            self.child.returncode = os.waitstatus_to_exitcode(status)
            self.result.wall_seconds = self.elapsed()
            self.result.cpu_seconds = usage.ru_utime + usage.ru_stime

        # The shell ends before the harness that it has started has cleaned up.
        if self.stopped_at is not None and time.monotonic() - self.stopped_at <= CLEANUP_SECONDS and self._signal(0):
            return None
        self._signal(signal.SIGKILL)
        self._conclude()
        return self.result

    def _conclude(self):
        if self.stopped_at is not None:
            self._skip(f"stopped after {self.stopped_at - self.started:.0f} s")
        elif self.child.returncode == EXIT_UNSUPPORTED:
            self._skip(last_line(self.result))
        elif self.child.returncode == 0:
            self.result.verdict = Verdict.PASSED
        else:
            self.result.verdict = Verdict.FAILED

    def _skip(self, reason):
        self.result.verdict = Verdict.SKIPPED
        name = "the whole step" if self.stopped_at is None else "the rest of the step"
        with open(self.result.skips_file, "a") as skips:
            skips.write(f"{name}\t{reason}\n")

    def _signal(self, number):
        """Signals the process group. Returns whether it still has a member."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.child.pid, number)
            return True
        return False


def _lower_priority():
    os.nice(BACKGROUND_NICENESS)
    # With autogroups, that only counts within the session, which has a priority of its own.
    with contextlib.suppress(OSError):
        Path("/proc/self/autogroup").write_text(str(BACKGROUND_NICENESS))


def _new_result(step, directory):
    directory.mkdir(parents=True, exist_ok=True)
    # Another run of the same step may overwrite the log, but must not erase the skips.
    skips_file = Path(_SKIPS_DIRECTORY.name) / step.name
    result = Result(step, Verdict.BLOCKED, directory / f"{step.name}.log", skips_file)
    result.log.write_text("")
    result.skips_file.write_text("")
    return result


def last_line(result):
    lines = result.output().strip().splitlines()
    return lines[-1].strip() if lines else ""


def run(steps, directory, environment, cores, say, finished):
    """Runs the steps, with their logs in `directory`, and returns their results.

    `say` receives progress messages, and `finished` each result as soon as it is known.
    """
    waiting = list(steps)
    running = []
    results = []
    next_progress = time.monotonic() + PROGRESS_SECONDS

    def record(result):
        results.append(result)
        finished(result)

    try:
        while waiting or running:
            for process in list(running):
                if result := process.poll():
                    running.remove(process)
                    record(result)

            passed = {result.step.name for result in results if result.verdict is Verdict.PASSED}
            not_passed = {result.step.name for result in results} - passed
            for step in list(waiting):
                if not_passed.intersection(step.after):
                    waiting.remove(step)
                    record(_new_result(step, directory))

            while step := next_to_start(waiting, [process.step for process in running], passed, cores):
                waiting.remove(step)
                running.append(Process(step, directory, environment))
                say(f"{step.name}: started")

            if time.monotonic() >= next_progress:
                next_progress += PROGRESS_SECONDS
                for process in running:
                    say(f"  {process.step.name}, {process.elapsed():.0f} s: {last_line(process.result)[:100]}")
            time.sleep(POLL_SECONDS)
    finally:
        # After an interruption, leave no process behind.
        for process in running:
            process.stop()
        for process in running:
            while not process.poll():
                time.sleep(POLL_SECONDS)
    return results
