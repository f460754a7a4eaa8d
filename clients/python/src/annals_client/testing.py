"""A temporary Annals server, and tests of deciders without one. They work with any framework; see also `pytest_plugin`."""

import http.client
import os
import shutil
import socket
import subprocess
import sysconfig
import tempfile
import time
from collections.abc import Iterable
from copy import deepcopy
from dataclasses import dataclass
from pathlib import Path
from typing import cast

from . import _rules, _tags
from .deciders import Decider, QueryDecider
from .timers import TimerChange

_HOST = "127.0.0.1"

# Another process can take a free port before the server binds it.
_START_ATTEMPTS = 3


def given[S, C, E](
    decider: Decider[S, C, E] | QueryDecider[S, C, E], history: Iterable[E | TimerChange[E]]
) -> Scenario[S, C, E]:
    """Tests a decider without a server: `given(decider, history).when(command)`.

    No timer fires: to test that case, add its event to the history.
    """
    return Scenario(decider, tuple(part for part in history if not isinstance(part, TimerChange)))


@dataclass(frozen=True)
class Scenario[S, C, E]:
    """A decider with the events that have already happened."""

    decider: Decider[S, C, E] | QueryDecider[S, C, E]
    history: tuple[E, ...]

    def when(self, command: C) -> list[E | TimerChange[E]]:
        """Returns the new events and then the changes of timers, or raises the rejection.

        A `QueryDecider` sees only what matches its query.
        """
        decider = self.decider
        query = decider.codec.resolve(decider.query(command)) if isinstance(decider, QueryDecider) else None
        state = decider.initial()
        for event in self.history:
            labels = self._labels(event)
            if query is None or query.matches(*labels):
                state = _rules.evolve(decider, state, deepcopy(event))

        events, timers = _rules.decide(decider, state, command)
        for change in timers:
            if change.due is not None:
                self._labels(cast(E, change.event))
        new_labels = [self._labels(event) for event in events]
        if query is not None:
            _tags.check_values(decider.name, query, new_labels)
        return [*events, *timers]

    def _labels(self, event: E) -> tuple[str, tuple[str, ...]]:
        """Returns the type and the tags of an event. Raises `CodecError` if it could not be stored."""
        event_type, _ = self.decider.codec.encode(event)
        return event_type, self.decider.codec.tags(event)


class TemporaryServer:
    """Runs `annals dev` on a free port with an empty log, until it is closed.

    with TemporaryServer() as server, Annals(server.url) as annals:
        ...
    """

    def __init__(
        self,
        binary: str | os.PathLike[str] | None = None,
        *,
        policy: str | os.PathLike[str] | None = None,
        timeout: float = 60.0,
    ) -> None:
        """Starts the server, and waits for up to `timeout` seconds until it is ready.

        `policy` is a file with permissions by prefix. With it, the server has TLS and accounts, and `url` signs in as
        the ordinary account `app`. Without it, every caller may do everything.

        The program is `binary`, or the variable `ANNALS_BINARY`, or that of the package `annals-server` in this
        environment, or `annals` on the `PATH`. Raises `RuntimeError` if it is missing or does not start.
        """
        wanted = os.fspath(binary or os.environ.get("ANNALS_BINARY") or "annals")
        program = shutil.which(wanted, path=sysconfig.get_path("scripts")) or shutil.which(wanted)
        if program is None:
            raise RuntimeError(f"cannot find the program {wanted}: put annals on the PATH, or set ANNALS_BINARY")

        self._directory = tempfile.TemporaryDirectory(prefix="annals-test-")
        self._log = Path(self._directory.name) / "log"
        self._process: subprocess.Popen[bytes] | None = None
        try:
            url, admin_url = self._start(program, policy, time.monotonic() + timeout)
        except BaseException:
            self.close()
            raise
        self.url = url
        """The connection string for the application."""
        self.admin_url = admin_url
        """The connection string of an administrator."""

    def close(self) -> None:
        """Kills the server, and deletes its data."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
        self._directory.cleanup()

    def __enter__(self) -> TemporaryServer:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _start(self, program: str, policy: str | os.PathLike[str] | None, deadline: float) -> tuple[str, str]:
        """Returns the connection strings of the application and of an administrator, once the server is ready."""
        # The server would read variables such as ANNALS_LISTEN as its settings.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ANNALS_")}
        for attempt in range(_START_ATTEMPTS):
            port = _free_port()
            data = Path(self._directory.name) / f"data-{attempt}"
            command = [program, "dev", "--port", str(port), "--data", str(data), "--no-sql"]
            command += ["--set", "connector_worker=false"]
            if policy is not None:
                command += ["--accounts", "--policy", os.fspath(policy)]
            with self._log.open("wb") as log:
                self._process = subprocess.Popen(
                    command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
                )
            while self._process.poll() is None:
                if policy is None and _is_ready(port):
                    url = f"kurrentdb://{_HOST}:{port}?tls=false"
                    return url, url
                # With accounts, the server writes this file when it is ready.
                app_file = data / "accounts/app.url"
                if app_file.exists():
                    return app_file.read_text().strip(), app_file.with_name("admin.url").read_text().strip()
                if time.monotonic() > deadline:
                    raise RuntimeError(f"{program} did not become ready:\n{self._log.read_text()}")
                time.sleep(0.01)
        raise RuntimeError(f"{program} exited at its start:\n{self._log.read_text()}")


def _free_port() -> int:
    with socket.socket() as listener:
        listener.bind((_HOST, 0))
        port: int = listener.getsockname()[1]
        return port


def _is_ready(port: int) -> bool:
    connection = http.client.HTTPConnection(_HOST, port, timeout=1)
    try:
        connection.request("GET", "/readyz")
        return 200 <= connection.getresponse().status < 300
    except OSError, http.client.HTTPException:
        return False
    finally:
        connection.close()
