"""A temporary Annals server for tests. It works with any test framework; see also `pytest_plugin`."""

import http.client
import os
import shutil
import socket
import subprocess
import tempfile
import time
from pathlib import Path

_HOST = "127.0.0.1"

# Another process can take a free port before the server binds it.
_START_ATTEMPTS = 3


class TemporaryServer:
    """Runs `annals dev` on a free port with an empty log, until it is closed. It has no TLS and no accounts.

    with TemporaryServer() as server, Annals(server.url) as annals:
        ...
    """

    def __init__(self, binary: str | os.PathLike[str] | None = None, *, timeout: float = 60.0) -> None:
        """Starts the server, and waits for up to `timeout` seconds until it is ready.

        The program is `binary`, or the variable `ANNALS_BINARY`, or `annals` on the `PATH`. Raises `RuntimeError` if
        it is missing or does not start.
        """
        wanted = os.fspath(binary or os.environ.get("ANNALS_BINARY") or "annals")
        program = shutil.which(wanted)
        if program is None:
            raise RuntimeError(f"cannot find the program {wanted}: put annals on the PATH, or set ANNALS_BINARY")

        self._directory = tempfile.TemporaryDirectory(prefix="annals-test-")
        self._log = Path(self._directory.name) / "log"
        self._process: subprocess.Popen[bytes] | None = None
        try:
            port = self._start(program, time.monotonic() + timeout)
        except BaseException:
            self.close()
            raise
        self.url = f"kurrentdb://{_HOST}:{port}?tls=false"
        """The connection string."""

    def close(self) -> None:
        """Kills the server, and deletes its data."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
        self._directory.cleanup()

    def __enter__(self) -> "TemporaryServer":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _start(self, program: str, deadline: float) -> int:
        """Returns the port of a server that is ready."""
        # The server would read variables such as ANNALS_LISTEN as its settings.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ANNALS_")}
        for attempt in range(_START_ATTEMPTS):
            port = _free_port()
            data = Path(self._directory.name) / f"data-{attempt}"
            command = [program, "dev", "--port", str(port), "--data", str(data), "--no-sql"]
            command += ["--set", "connector_worker=false"]
            with self._log.open("wb") as log:
                self._process = subprocess.Popen(
                    command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
                )
            while self._process.poll() is None:
                if _is_ready(port):
                    return port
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
    except (OSError, http.client.HTTPException):
        return False
    finally:
        connection.close()
