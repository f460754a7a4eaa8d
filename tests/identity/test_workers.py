"""Connector workers, projections and backups with a token file that rotates, and with an API key."""

import contextlib
import json
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import launcher
import pytest
from company import TIMEOUT, Company, wait_until
from identity_servers import TokenIssuer

# In seconds.
TOKEN_LIFETIME = 6


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """One node. Its provider allows no clock skew, so that tokens end when they expire."""
    directory = tmp_path_factory.mktemp("workers")
    with Company.launch(directory, size=1) as site, TokenIssuer(directory / "oidc") as site.oidc:
        mapping = {"shop-team": ["$connectors", "$deployers", "$ops", "analysts"]}
        site.add_provider(site.oidc, site.oidc.definition(mapping, clock_skew_seconds=0))
        site.annals("stream", "meta", "set", "$all", '{"$acl": {"$r": "$connectors"}}')
        yield site


@contextlib.contextmanager
def rotating_token_file(site, file):
    """Replaces a token before it expires, as the kubelet does, and yields a connection string for it."""
    stop = threading.Event()

    def replace():
        file.with_suffix(".new").write_text(site.oidc.token("shop", lifetime=TOKEN_LIFETIME))
        file.with_suffix(".new").replace(file)

    def rotate():
        while not stop.wait(TOKEN_LIFETIME / 4):
            replace()

    replace()
    thread = threading.Thread(target=rotate)
    thread.start()
    try:
        yield f"{site.url_for()}&tokenFile={file}"
    finally:
        stop.set()
        thread.join()


@contextlib.contextmanager
def receiver():
    """Yields the URL of an HTTP target, and the list of the numbers that it has received."""
    numbers = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            numbers.append(json.loads(self.rfile.read(int(self.headers["content-length"])))["n"])
            self.send_response_only(204)
            self.end_headers()

    with ThreadingHTTPServer((launcher.HOST, 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://{launcher.HOST}:{server.server_port}/", numbers
        finally:
            server.shutdown()


def check_connector(site, url, name, directory, seconds):
    """Appends events for some time while a worker runs. Its target must get all of them, in order."""
    (directory / "secret").write_text("whsec_" + "A" * 32)
    command = [site.binary, "connector", "run", "--name", name, "--secrets-dir", directory]
    environment = launcher.clean_environment() | {"ANNALS_URL": url}
    with receiver() as (target, received), subprocess.Popen(command, env=environment) as worker:
        try:
            definition = (
                f"name = '{name}'\n[source]\ncategories = ['{name}']\nfrom = 'start'\n"
                f"[target]\nkind = 'http'\nurl = '{target}'\nallow_private = true\nsecrets.file = 'secret'\n"
            )
            site.annals("connector", "apply", "/dev/stdin", "--secrets-dir", directory, stdin=definition)

            count = 0
            deadline = time.monotonic() + seconds
            while count == 0 or time.monotonic() < deadline:
                site.annals("stream", "append", f"{name}-1", "--type", "T", "--data", json.dumps({"n": count}))
                count += 1
                time.sleep(0.2)
            wait_until("the target has the last event", lambda: count - 1 in received or worker.poll() is not None)
            assert worker.poll() is None
            # Delivery is at least once.
            assert list(dict.fromkeys(received)) == list(range(count))
        finally:
            worker.terminate()
            worker.wait(TIMEOUT)


def test_a_worker_outlives_its_tokens(site, tmp_path):
    with rotating_token_file(site, tmp_path / "token") as url:
        check_connector(site, url, "token", tmp_path, seconds=3 * TOKEN_LIFETIME)


def test_a_worker_runs_with_an_api_key(site, tmp_path):
    (tmp_path / "key").write_text(site.create_service("worker", "$connectors"))
    url = site.url_for().replace("://", "://worker@") + f"&passwordFile={tmp_path}/key"
    check_connector(site, url, "key", tmp_path, seconds=0)


def test_a_projection_outlives_the_token_of_its_author(site, tmp_path):
    site.annals("user", "create", "reports", "--service")
    site.annals("user", "delegates", "reports", "analysts")
    script = tmp_path / "last.js"
    script.write_text("fromStream('visit-1').when({Visited: (state, event) => event.data})")
    with rotating_token_file(site, tmp_path / "token") as url:
        site.annals("projection", "create", "last-visit", "--file", script, "--run-as", "reports", url=url)

    # The file is no longer replaced, so its last token expires.
    wait_until("the token has expired", lambda: site.run("auth", "whoami", url=url).returncode != 0)
    site.annals("stream", "append", "visit-1", "--type", "Visited", "--data", '{"page": "home"}')
    wait_until("the event is handled", lambda: site.annals("projection", "state", "last-visit") == [{"page": "home"}])


def test_a_throttled_backup_outlives_its_token(site, tmp_path):
    # More than the buffers between the node and the backup hold, so the call stays open.
    event = json.dumps({"type": "T", "data": {"text": "x" * 500_000}}) + "\n"
    for _ in range(96):
        site.annals("stream", "append", "large-1", stdin=event)

    with rotating_token_file(site, tmp_path / "token") as url:
        site.annals("backup", "create", "--to", tmp_path / "backups", "--rate", 3_000_000, url=url)
    [node] = site.nodes
    calls = [line for line in node.get("/metrics").splitlines() if 'grpc_method="Records"' in line]
    assert any('grpc_code="Unauthenticated"' in line for line in calls), "the token expired during the call"

    command = [site.binary, "backup", "verify", "--from", tmp_path / "backups"]
    verified = subprocess.run(command, capture_output=True, text=True)
    assert verified.returncode == 0, verified.stderr
