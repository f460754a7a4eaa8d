"""Starts nodes and annals-sql for the tests, and connects to them."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path

import launcher
import psycopg
from kurrentdbclient import KurrentDBClient
from launcher import ADMIN_PASSWORD, HOST

SERVER = os.environ["SERVER"]
SQL_SERVER = os.environ["SQL_SERVER"]
FULL = bool(os.environ.get("FULL"))

# In seconds. It only ends a test that would otherwise hang, so it allows for a busy machine.
TIMEOUT = 120


def wait_until(condition, what, timeout=TIMEOUT):
    """Polls until the condition returns a true value, and returns that value."""
    deadline = time.monotonic() + timeout
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.05)
    return value


def wait_until_computing(pid):
    """Waits until a session has used more processor time than anything but a long statement needs."""

    def ticks():
        return int(Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].split()[11])

    enough = ticks() + os.sysconf("SC_CLK_TCK") // 4
    wait_until(lambda: ticks() > enough, "the statement runs")


class Deployment:
    """Running nodes in a temporary directory. With `tls` they also have accounts."""

    def __init__(self, nodes, tls, settings=()):
        self.directory = Path(tempfile.mkdtemp(prefix="annals-sql-test."))
        self.launched = launcher.Cluster.create(SERVER, self.directory, nodes, tls=tls, settings=settings)
        self.nodes = self.launched.nodes
        self.ca_file = self.launched.ca_file
        self.url = self.launched.url
        self._cleanup = contextlib.ExitStack()
        self._cleanup.callback(shutil.rmtree, self.directory)
        self._cleanup.callback(self.launched.kill)
        try:
            self.launched.start()
        except BaseException:
            self._cleanup.close()
            raise

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._cleanup.close()

    def anonymous_url(self, nodes=None):
        """Returns a connection string without credentials."""
        hosts = ",".join(node.address for node in nodes or self.nodes)
        return f"kurrentdb://{hosts}?" + (f"tlsCaFile={self.ca_file}" if self.ca_file else "tls=false")

    def annals(self, *arguments, stdin=None):
        """Runs the command line as the admin, and returns its output."""
        result = subprocess.run(
            [SERVER, *map(str, arguments)],
            input=stdin,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            env=launcher.clean_environment() | {"ANNALS_URL": self.url},
        )
        assert result.returncode == 0, result.stderr
        return result.stdout

    def client(self, user="admin", password=ADMIN_PASSWORD, nodes=None):
        """Returns the official Python client. It is closed with the deployment."""
        url = self.anonymous_url(nodes)
        if self.ca_file:
            url = url.replace("://", f"://{user}:{password}@")
        return self._cleanup.enter_context(KurrentDBClient(url))

    def start_sql(self, *flags, nodes=None, tls=None, listen=HOST):
        """Starts annals-sql, by default for all nodes, and with TLS if they have it."""
        use_tls = bool(self.ca_file) if tls is None else tls
        if use_tls:
            certificate = self.directory / "certs" / f"node-{HOST}"
            if "--tls-cert" not in flags:
                flags = ("--tls-cert", f"{certificate}.crt", "--tls-key", f"{certificate}.key", *flags)
        server = SqlServer(self.anonymous_url(nodes), self.directory, self.ca_file if use_tls else None, flags, listen)
        self._cleanup.callback(server.kill)
        return server


class SqlServer:
    """A running annals-sql. As a context manager it stops at the end, and must not have panicked."""

    def __init__(self, url, parent_directory, ca_file, flags, listen):
        self.directory = Path(tempfile.mkdtemp(prefix="sql-", dir=parent_directory))
        self.temp_dir = self.directory / "tmp"
        self.temp_dir.mkdir()
        self.log = self.directory / "log"
        self.ca_file = ca_file
        self.port, self.http_port = launcher.free_ports(2)
        self.address = f"{HOST}:{self.port}"
        environment = {
            "ANNALS_SQL_SERVER": url,
            "ANNALS_SQL_LISTEN": f"{listen}:{self.port}",
            "ANNALS_SQL_HTTP_LISTEN": f"{HOST}:{self.http_port}",
            "ANNALS_SQL_TEMP_DIR": str(self.temp_dir),
        }
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                [SQL_SERVER, "--print-address", *map(str, flags)],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                env=launcher.clean_environment() | environment,
            )
        with self.process.stdout as output:
            assert output.readline(), f"annals-sql did not start:\n{self.log.read_text()}"

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()
        panics = re.findall(r".*panic.*", self.log.read_text())
        assert not panics

    def stop(self):
        """Sends SIGTERM, and returns the exit status."""
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(TIMEOUT)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def session_pids(self):
        """Returns the process ids of all sessions that have started so far."""
        return [int(pid) for pid in re.findall(r"session started pid=(\d+)", self.log.read_text())]

    def uri(self, user="admin", password=ADMIN_PASSWORD):
        """Returns a connection string for libpq."""
        tls = f"sslmode=verify-full&sslrootcert={self.ca_file}" if self.ca_file else "sslmode=disable"
        return f"postgresql://{user}:{password}@{self.address}/annals?{tls}"

    def connect(self, user="admin", password=ADMIN_PASSWORD, **options):
        """Returns a psycopg connection, by default with autocommit."""
        return psycopg.connect(self.uri(user, password), **{"autocommit": True} | options)

    def rows(self, statement, parameters=None, **login):
        """Runs one statement in a new session."""
        with self.connect(**login) as connection:
            return connection.execute(statement, parameters).fetchall()

    def psql(self, *commands, flags=("--no-align", "--tuples-only")):
        """Runs commands in one session of psql, and returns its output."""
        arguments = [f"--command={command}" for command in commands]
        result = subprocess.run(
            ["psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", *flags, *arguments, self.uri()],
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
        )
        assert result.returncode == 0 and not result.stderr, result.stderr
        return result.stdout

    def get(self, path):
        with urllib.request.urlopen(f"http://{HOST}:{self.http_port}{path}", timeout=TIMEOUT) as response:
            return response.read().decode()

    def metric(self, name):
        """Returns the value of a series, such as `annals_sql_logins_total{outcome="accepted"}`."""
        values = dict(line.rsplit(" ", 1) for line in self.get("/metrics").splitlines() if line[0] != "#")
        return float(values[name])
