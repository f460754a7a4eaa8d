"""A pytest plugin that gives each worker of pytest-xdist its own servers.

    pytest -p pytest_servers -n 2 --servers 'tests/support/launcher.py run BINARY --nodes 3 --'

The option is a command that starts servers, runs the words that follow it, and stops the servers.
Each worker adopts the environment variables that this command provides. Its tests can therefore
kill leaders and change global settings, exactly as if they ran alone. If the command fails in the
end, for example because a node has panicked, the worker's last test reports an error.
"""

import json
import os
import shlex
import subprocess
import sys

import pytest

# Prints the environment, and waits. The input also ends if the worker dies, so no server outlives it.
REPORT_AND_WAIT = "import json, os, sys; print(json.dumps(dict(os.environ)), flush=True); sys.stdin.read()"

SERVERS = pytest.StashKey[subprocess.Popen]()


def pytest_addoption(parser):
    parser.addoption("--servers", metavar="COMMAND", help="starts the servers of one worker")


def pytest_configure(config):
    # With workers, the main process runs no test.
    only_distributes = config.getoption("numprocesses", None) and not hasattr(config, "workerinput")
    command = config.getoption("servers")
    if not command or only_distributes:
        return

    # Start the servers before collection, because test modules read the environment when they are imported.
    words = [*shlex.split(command), sys.executable, "-c", REPORT_AND_WAIT]
    process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    environment = process.stdout.readline()
    if not environment:
        raise pytest.UsageError(f"the servers did not start: {command}")
    os.environ.update(json.loads(environment))
    config.stash[SERVERS] = process


@pytest.fixture(scope="session", autouse=True)
def servers_end_cleanly(pytestconfig):
    yield
    if process := pytestconfig.stash.get(SERVERS, None):
        output, _ = process.communicate()
        assert process.returncode == 0, f"the servers failed their final checks (see stderr):\n{output}"


def pytest_unconfigure(config):
    # The fixture has not run if all tests of this worker were skipped.
    process = config.stash.get(SERVERS, None)
    if process and process.returncode is None:
        process.communicate()
