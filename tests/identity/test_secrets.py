"""No password, token, key or cookie reaches a log, a trace, a store file or a backup.

Three nodes log at the most detailed level and export all traces. Clients use each kind of credentials,
valid and invalid, through every node and entry point. Each search must also find a harmless string
that is known to be there, which shows that the search works.
"""

import base64
import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from secrets import token_hex

import grpc
import launcher
import pytest
from company import Company, Workstation
from eavesdropper import Eavesdropper, contains_marker
from identity_servers import Directory, TokenIssuer

FOUND = 4  # the exit code of `annals node verify --search`


class Collector(grpc.GenericRpcHandler):
    """An OpenTelemetry collector that keeps the requests as bytes."""

    def __init__(self):
        self.requests = []
        self.server = grpc.server(ThreadPoolExecutor(2), handlers=[self])
        self.url = f"http://{launcher.HOST}:{self.server.add_insecure_port(f'{launcher.HOST}:0')}"

    def service(self, _):
        return grpc.unary_unary_rpc_method_handler(self.export)

    def export(self, request, _):
        self.requests.append(request)
        return b""


@dataclass
class Remains:
    """What a stopped cluster has left behind."""

    company: Company
    secrets: dict[str, str]
    event_marker: str
    telemetry: list[bytes]
    backup: Path

    def secrets_in(self, contents):
        return [name for name, secret in self.secrets.items() if contains_marker(contents, secret)]


def signature_of(token):
    return token.rpartition(".")[2]


def use_everywhere(company, login, password, event_marker):
    """Appends through every node, with gRPC and with HTTP. Returns whether that has succeeded."""
    data = {"note": event_marker}
    caller = Eavesdropper(company.url, login, password)
    results = set()
    with caller.client:
        for address in company.addresses:
            url = company.url_for(login, password, [address]) + "&nodePreference=follower"
            append = company.run("stream", "append", "order-1", "--type", "T", "--data", json.dumps(data), url=url)
            results.add(append.returncode == 0)
            results.add(caller.api("/api/streams/order-1", {"type": "T", "data": data}, host=address) < 300)
    [succeeded] = results
    return succeeded


def use_passwords_keys_and_tokens(company, ldap, oidc, event_marker):
    """Returns the secrets that were sent."""
    password = token_hex(16)
    company.annals("user", "create", "local", "--password-stdin", stdin=password)
    key = company.create_service("shop", "orders")
    token = oidc.token("shop")
    unmapped_token = oidc.token("stranger")
    forged_token = f"{token.rpartition('.')[0]}.{signature_of(oidc.token('shop'))}"
    wrong_key = key[:-32] + token_hex(16)

    valid = {
        "a password": ("local", password),
        "an API key": ("shop", key),
        "a token": ("$token", token),
        "an LDAP password": ("ann", ldap.passwords["ann"]),
    }
    invalid = {
        "a wrong password": ("local", token_hex(16)),
        "a wrong API key": ("shop", wrong_key),
        "a forged token": ("$token", forged_token),
        "a token without a mapped group": ("$token", unmapped_token),
        "a wrong LDAP password": ("bob", token_hex(16)),
        "the password of a user without a mapped group": ("carol", ldap.passwords["carol"]),
        "the password of an unknown user": ("nobody", token_hex(16)),
    }
    for name, credentials in (valid | invalid).items():
        assert use_everywhere(company, *credentials, event_marker) == (name in valid), name

    # A bearer token, and a key in the place of a login, which is an easy mistake.
    caller = Eavesdropper(company.url, key, "unused")
    with caller.client:
        assert caller.api("/api/streams/order-1", headers={"Authorization": f"Bearer {token}"}) == 200
        assert caller.api("/api/streams/order-1") == 401

    # The end of a token is its signature, and the end of a key is its secret part.
    return {name: secret[-32:] for name, (_, secret) in (valid | invalid).items()}


def use_sessions(company, ldap, oidc, directory):
    """Logs in to the console and the command line. Returns the cookies and tokens."""
    secrets = {}
    for login, password in [("admin", launcher.ADMIN_PASSWORD), ("bob", ldap.passwords["bob"])]:
        caller = Eavesdropper(company.url, login, password)
        with caller.client:
            caller.sign_in()
            assert caller.page("/streams/order-1") == 200
        secrets |= {f"the cookie {name} of {login}": value for name, value in caller.cookies.items() if value}
    secrets["a password in the console"] = ldap.passwords["bob"]

    browser = company.sign_in_to_console(oidc, "ann")
    assert "corp:ann" in browser.request(f"{company.console_url}/streams")[2]
    assert len(browser.cookies) > 0
    secrets |= {f"the cookie {cookie.name} of corp:ann": cookie.value for cookie in browser.cookies}

    workstation = Workstation(company, directory / "workstation")
    workstation.log_in(oidc, "bob")
    workstation.annals("stream", "read", "order-1")
    secrets["the token of annals auth login"] = signature_of(workstation.annals("auth", "token").strip())
    return secrets


@pytest.fixture(scope="module")
def remains(tmp_path_factory):
    directory = tmp_path_factory.mktemp("secrets")
    event_marker = token_hex(16)
    collector = Collector()
    collector.server.start()
    settings = ["otlp=true", f"otlp_endpoint={collector.url}", "log_lines_per_second_max=1000000"]
    with (
        Company.launch(directory / "cluster", settings=settings, log_level="trace") as company,
        Directory(directory / "ldap") as ldap,
        TokenIssuer(directory / "oidc", redirect_urls=[company.callback_url("corp")]) as oidc,
    ):
        company.add_provider(ldap)
        company.add_provider(oidc)
        secrets = {
            "the password of the LDAP service account": ldap.bind_password,
            "a client secret": oidc.client_secret,
        }
        secrets |= use_passwords_keys_and_tokens(company, ldap, oidc, event_marker)
        secrets |= use_sessions(company, ldap, oidc, directory)
        company.annals("backup", "create", "--to", directory / "backup")
    # The nodes have sent their remaining spans while they stopped.
    collector.server.stop(grace=5).wait()
    return Remains(company, secrets, event_marker, collector.requests, directory / "backup")


def files_below(directory):
    return [path.read_bytes() for path in directory.rglob("*") if path.is_file()]


def is_stored(remains, data_directory, text):
    """Searches the decoded files of a stopped node."""
    command = [remains.company.binary, "node", "verify", "--data", data_directory, f"--search={text}"]
    result = subprocess.run(command, capture_output=True, text=True)
    assert result.returncode in (0, FOUND), result.stdout + result.stderr
    return result.returncode == FOUND


def assert_no_secret_is_stored(remains, data_directory):
    assert is_stored(remains, data_directory, remains.event_marker)
    assert [name for name, secret in remains.secrets.items() if is_stored(remains, data_directory, secret)] == []

    # That search does not find Base64, which is how a header has a password. So search all events too.
    command = [remains.company.binary, "node", "verify", "--data", data_directory, "--dump", "-"]
    lines = subprocess.run(command, capture_output=True, check=True).stdout.splitlines()
    events = [json.loads(line) for line in lines]
    contents = [base64.b64decode(event[part]) for event in events for part in ("data", "metadata")]
    assert contains_marker(contents, remains.event_marker)
    assert "$audit" in {event["stream"] for event in events}
    assert remains.secrets_in(contents + files_below(data_directory)) == []


def test_the_logs_have_no_secret(remains):
    logs = [node.log.read_bytes() for node in remains.company.nodes]
    assert all(b"DEBUG" in log for log in logs)
    assert remains.secrets_in(logs) == []


def test_the_traces_have_no_secret(remains):
    assert contains_marker(remains.telemetry, "raft.propose")
    assert remains.secrets_in(remains.telemetry) == []


def test_the_store_files_have_no_secret(remains):
    for node in remains.company.nodes:
        assert_no_secret_is_stored(remains, node.data)


def test_a_backup_has_no_secret(remains, tmp_path):
    assert remains.secrets_in(files_below(remains.backup)) == []
    # Its files are compressed, so also search what they restore.
    restore = [remains.company.binary, "backup", "restore", "--from", remains.backup, "--data", tmp_path / "data"]
    subprocess.run(restore, stdin=subprocess.DEVNULL, check=True)
    assert_no_secret_is_stored(remains, tmp_path / "data")
