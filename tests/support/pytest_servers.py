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


def pytest_addoption(parser):
    parser.addoption("--servers", metavar="COMMAND", help="starts the servers of one worker")


def pytest_configure(config):
    # With workers, the main process runs no test.
    only_distributes = config.getoption("numprocesses", None) and not hasattr(config, "workerinput")
    if config.getoption("servers") and not only_distributes:
        config.pluginmanager.register(Servers(config.getoption("servers")))


class Servers:
    """Starts the servers before collection, because test modules read the environment when they are imported."""

    def __init__(self, command):
        words = [*shlex.split(command), sys.executable, "-c", REPORT_AND_WAIT]
        self.process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        environment = self.process.stdout.readline()
        if not environment:
            raise pytest.UsageError(f"the servers did not start: {command}")
        os.environ.update(json.loads(environment))

    @pytest.fixture(scope="session", autouse=True)
    def servers_end_cleanly(self):
        yield
        output, _ = self.process.communicate()
        assert self.process.returncode == 0, f"the servers failed their final checks (see stderr):\n{output}"

    def pytest_unconfigure(self):
        # The fixture has not run if all tests of this worker were skipped.
        if self.process.returncode is None:
            self.process.communicate()
