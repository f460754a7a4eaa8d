"""Assertions, polling and progress messages."""

import subprocess
import time


class Failure(Exception):
    """An expectation was not met. The message is complete without a traceback."""


def say(message):
    print(f"{time.strftime('%H:%M:%S')} {message}", flush=True)


def require(condition, message):
    """Like `assert`, but raises a Failure and cannot be disabled."""
    if not condition:
        raise Failure(message)


def succeeds(action):
    try:
        action()
    except Failure:
        return False
    return True


def expect_failure(action):
    """Requires that an action fails, and returns the message."""
    try:
        action()
    except Failure as failure:
        return str(failure)
    raise Failure("an action that must be rejected has succeeded")


def wait_for(what, probe, seconds=180, interval=0.5):
    """Polls `probe` and returns its first true result. Raises a Failure after `seconds`."""
    deadline = time.monotonic() + seconds
    while True:
        result = probe()
        if result:
            return result
        require(time.monotonic() < deadline, f"timed out after {seconds} s waiting for {what}")
        time.sleep(interval)


def run(*command, stdin="", seconds=600, **options):
    """Runs a command and returns its standard output. Raises a Failure unless it succeeds in time."""
    words = [str(word) for word in command]
    try:
        result = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=seconds, **options)
    except subprocess.TimeoutExpired:
        raise Failure(f"timed out after {seconds} s: {' '.join(words)}") from None
    require(result.returncode == 0, f"exit code {result.returncode}: {' '.join(words)}\n{result.stdout}{result.stderr}")
    return result.stdout
