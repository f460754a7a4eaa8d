"""What a definition may name, and where a secret must never appear."""

import base64
import json
import os
import ssl
import subprocess
import threading
import urllib.parse
import uuid
from http.server import BaseHTTPRequestHandler, HTTPServer

import servers
from harness import annals, free_port, until
from support import FILES, SECRETS, Connector, Sink, Worker, load, rejection, started, system

HEAD = "name = 'a'\nsource.from = 'end'\n[target]\n"
# Every field that names a secret. Nothing listens at these addresses.
FIELDS = [
    HEAD + "kind = 'http'\nurl = 'http://127.0.0.1:1'\nallow_private = true\nauthorization = PLACE",
    HEAD + "kind = 'http'\nurl = 'http://127.0.0.1:1'\nallow_private = true\nsecrets = [PLACE]",
    HEAD + "kind = 'http'\nurl = PLACE",
    HEAD + "kind = 'postgres'\nurl = 'postgres://a@127.0.0.1:1'\npassword = PLACE",
    HEAD + "kind = 'rabbitmq'\nurl = 'amqp://a@127.0.0.1:1'\nexchange = 'a'\npassword = PLACE",
    HEAD + "kind = 'nats'\nurl = 'nats://127.0.0.1:1'\nstream = 'a'\nsubject = '.type'\npassword = PLACE",
    HEAD + "kind = 'nats'\nurl = 'nats://127.0.0.1:1'\nstream = 'a'\nsubject = '.type'\ncredentials = PLACE",
    HEAD + "kind = 'kafka'\nbrokers = ['127.0.0.1:1']\ntopic = 'a'\n"
    "sasl = { mechanism = 'PLAIN', user = 'a', password = PLACE }",
    "name = 'a'\ntarget = { stream = '.a', type = '.a' }\n[source]\nkind = 'kafka'\nfrom = 'end'\n"
    "brokers = ['127.0.0.1:1']\ntopic = 'a'\nsasl = { mechanism = 'PLAIN', user = 'a', password = PLACE }",
    "name = 'a'\ntarget = { stream = '.a', type = '.a' }\n[source]\nkind = 'webhook'\nsignature = 'github'\n"
    "secrets = PLACE",
]


def store_unchecked(target):
    """Stores a definition as somebody would who does not ask `apply` to check it."""
    connector = Connector()
    source = f"categories = ['{connector.name}']\nfrom = 'end'"
    connector.file.write_text(f"name = '{connector.name}'\n[source]\n{source}\n[target]\n{target}")
    annals("connector", "apply", connector.file, "--no-check")
    started.callback(connector, "delete", "--yes")
    load([{"stream": f"{connector.name}-1", "data": {"n": 0}}])
    return connector


def stored_and_logged(worker):
    return json.dumps(annals("log", "export", "--system", "--prefix", "$")) + worker.log.read_text()


def test_no_field_reads_a_file_or_variable_that_is_not_allowed():
    outside = FILES / "admin-password"
    outside.write_text("private")
    (SECRETS / "link").symlink_to(outside)
    for field in FIELDS:
        for place in f"{{ file = '{outside}' }}", "{ env = 'HOME' }":
            assert "ANN-2014" in rejection(field.replace("PLACE", place)), field
    for path in "link", f"../{FILES.name}/admin-password", "/proc/self/environ":
        assert "ANN-2014" in rejection(FIELDS[0].replace("PLACE", f"{{ file = '{path}' }}")), path
    assert "ANN-2014" in rejection(FIELDS[0].replace("PLACE", "{ env = 'ANNALS_URL' }"), "--env-prefix=A")
    in_bucket = HEAD + "kind = 'files'\nformat = 'ndjson'\npath = 's3://backups/a'"
    assert "ANN-2014" in rejection(in_bucket, "--s3-buckets=lake")


def test_a_worker_allows_nothing_by_default(monkeypatch):
    (SECRETS / "token").write_text("private")
    receiver = system("http").target("stolen")
    directory = servers.directory()
    connectors = [
        store_unchecked(f"{receiver}authorization.file = '{SECRETS}/token'"),
        store_unchecked(receiver),
        store_unchecked(f"kind = 'files'\nformat = 'ndjson'\npath = '{directory}'"),
    ]
    for name in [name for name in os.environ if name.startswith("ANNALS_CONNECTOR_")]:
        monkeypatch.delenv(name)
    Worker()
    for connector in connectors:
        assert "ANN-2014" in connector.wait(state="misconfigured")["error"]
    assert not system("http").read("stolen") and not list(directory.iterdir())


def test_files_are_neither_read_nor_written_through_a_link():
    allowed, outside = servers.directory(), servers.directory()
    marker = uuid.uuid4().hex
    (outside / "key").write_text(marker)
    (allowed / "out").symlink_to(outside)
    (allowed / "in").mkdir()
    (allowed / "in/_annals").symlink_to(outside / "key")
    paths = "out", "out/deeper", "in", f"../{outside.name}"
    connectors = [store_unchecked(f"kind = 'files'\nformat = 'ndjson'\npath = '{allowed}/{path}'") for path in paths]
    worker = Worker(ANNALS_CONNECTOR_FILES_DIR=str(allowed))
    for connector in connectors:
        assert "ANN-2014" in connector.wait(state="misconfigured")["error"]
    assert [file.name for file in outside.iterdir()] == ["key"] and marker not in stored_and_logged(worker)


def test_an_address_with_a_secret_is_rejected():
    secret = uuid.uuid4().hex
    for target in (
        f"kind = 'http'\nurl = 'https://example.com/?api_key={secret}'",
        f"kind = 'postgres'\nurl = 'postgres://app:1/{secret}@db/db'",
        f"kind = 'rabbitmq'\nexchange = 'a'\nurl = 'amqp://broker?key={secret}'",
        f"kind = 'nats'\nstream = 'a'\nsubject = '.type'\nurl = 'nats://broker?auth={secret}'",
        f"kind = 'kafka'\ntopic = 'a'\nbrokers = ['app:{secret}@broker:9092']",
        f"kind = 'files'\nformat = 'ndjson'\npath = 's3://key:{secret}@bucket/a'",
    ):
        said = rejection(HEAD + target, "--no-check", "--dry-run")
        assert "ANN-2012" in said and secret not in said


def test_a_url_that_is_a_secret_is_used_and_never_repeated():
    secret, receiver = uuid.uuid4().hex, system("http")
    (SECRETS / "url").write_text(f"http://127.0.0.1:{receiver.port}/hook?api_key={secret}\n")
    (SECRETS / "dead-url").write_text(f"http://127.0.0.1:1/{secret}?api_key={secret}\n")
    rest = "kind = 'http'\nallow_private = true\nsecrets.env = 'CONNECTOR_HOOK_SECRET'\n"
    store_unchecked(f"{rest}url.file = 'url'")
    dead = store_unchecked(f"{rest}url.file = 'dead-url'")
    worker = Worker("--log=debug")
    until("it has arrived", lambda: receiver.read(f"hook?api_key={secret}"))
    assert "refused" in dead.wait(state="retrying")["error"]
    assert secret not in stored_and_logged(worker)


def test_the_host_of_a_secret_url_is_not_repeated_and_the_error_is_kept():
    (SECRETS / "private-url").write_text("http://localhost/hook?key=1")
    assert "*** has a private address" in rejection(HEAD + "kind = 'http'\nurl.file = 'private-url'")


def test_a_token_that_the_receiver_repeats_in_any_form_is_not_kept():
    marker = uuid.uuid4().hex
    token = os.environ["CONNECTOR_ECHOED"] = f"a/b+{marker}"
    echoes = [token.replace("/", "\\/"), urllib.parse.quote_plus(token), base64.b64encode(token.encode()).decode()]
    echoes.append(token[::-1])
    sink = Sink("http", "authorization.env = 'CONNECTOR_ECHOED'\n[errors]\nattempts = 1")
    sink.system.answers[sink.name] = lambda data, _: (422, {}, [echoes[data["n"]].encode()])
    sink.append(len(echoes))
    worker = Worker()
    sink.wait(parked=len(echoes))
    assert {parked["reason"] for parked in sink("parked ls")} == {"422 Unprocessable Entity"}
    assert marker not in stored_and_logged(worker)


def test_a_failure_is_classified_by_its_cause_and_not_by_words_in_the_url():
    key, port = FILES / "self-signed.pem", free_port()
    create = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
    subprocess.run([*create.split(), "-keyout", key, "-out", key], check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(key)
    server = HTTPServer(("127.0.0.1", port), BaseHTTPRequestHandler)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    started.callback(server.shutdown)
    untrusted = store_unchecked(f"kind = 'http'\nallow_private = true\nurl = 'https://127.0.0.1:{port}'")
    down = store_unchecked("kind = 'http'\nallow_private = true\nurl = 'http://127.0.0.1:1/certificate'")
    Worker()
    assert "certificate" in untrusted.wait(state="misconfigured")["error"]
    down.wait(state="retrying")
