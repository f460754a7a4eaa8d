"""`annals auth login` against oidc-provider, and the other sources of tokens that a context can have."""

import contextlib
import json
import signal
import stat
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from company import TIMEOUT, Company, Workstation
from form_browser import FirstForm, FormBrowser
from identity_servers import TokenIssuer

FAILED = 1
USAGE = 2
UNAVAILABLE = 5


@pytest.fixture
def workstation(cluster, tmp_path):
    return Workstation(cluster, tmp_path)


def login_file(workstation):
    return workstation.directory / "annals" / "logins" / "company.json"


def stored(workstation):
    return json.loads(login_file(workstation).read_text())


def change_stored_token(workstation, **changes):
    """Stands in for the passing of time, so that no test waits for an expiry."""
    login = stored(workstation)
    login["access"] |= changes
    login_file(workstation).write_text(json.dumps(login))


def name_of(workstation, *flags):
    return json.loads(workstation.annals("auth", "whoami", "-o", "json", *flags))["name"]


@contextlib.contextmanager
def pending_login(workstation, oidc):
    """Starts `annals auth login`. Yields the process, and the URL that it prints."""
    command = [
        workstation.binary,
        "auth",
        "login",
        "--provider",
        oidc.name,
        "--provider-ca-file",
        oidc.ca_file,
        "-o",
        "json",
    ]
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, text=True, env=workstation.environment, **pipes) as process:
        try:
            yield process, next(line.strip() for line in process.stderr if line.startswith("  https://"))
        finally:
            process.kill()


def assert_login_fails(workstation, process, message):
    assert process.wait(TIMEOUT) == FAILED
    assert message in process.stderr.read()
    assert not login_file(workstation).exists()


def test_a_login_is_stored_privately_and_used_by_later_commands(workstation, oidc):
    with pending_login(workstation, oidc) as (process, url):
        oidc.sign_in(url, "bob")
        assert process.wait(TIMEOUT) == 0
        printed = process.stdout.read()
        assert stored(workstation)["refresh_token"] not in printed + process.stderr.read()

    assert printed == workstation.annals("auth", "whoami", "-o", "json")
    caller = json.loads(printed)
    assert (caller["name"], caller["groups"], caller["credential"]) == ("corp:bob", ["$ops", "orders"], "token")
    assert stat.S_IMODE(login_file(workstation).stat().st_mode) == 0o600
    assert stat.S_IMODE(login_file(workstation).parent.stat().st_mode) == 0o700


def test_concurrent_commands_share_one_refresh_and_logout_revokes_its_token(workstation, oidc):
    workstation.log_in(oidc, "ann")

    # The provider rotates refresh tokens, and ends the login if one is used twice.
    for _ in range(2):
        before = stored(workstation)
        change_stored_token(workstation, refresh_at=0, expires_at=0)
        with ThreadPoolExecutor(8) as pool:
            tokens = set(pool.map(lambda _: workstation.annals("auth", "token").strip(), range(8)))
        assert tokens == {stored(workstation)["access"]["token"]}
        assert stored(workstation)["refresh_token"] != before["refresh_token"]

    # A token that the server rejects is replaced, whatever its expiry is.
    change_stored_token(workstation, token=stored(workstation)["access"]["token"][:-8] + "AAAAAAAA")
    assert name_of(workstation) == "corp:ann"

    # After the logout, a copy of the file cannot be refreshed.
    change_stored_token(workstation, refresh_at=0)
    copy = login_file(workstation).read_text()
    workstation.annals("auth", "logout")
    assert not login_file(workstation).exists()
    assert name_of(workstation) is None
    login_file(workstation).write_text(copy)
    assert "the login has ended" in workstation.run("auth", "whoami").stderr


def test_a_token_goes_only_to_the_server_of_its_context(workstation, cluster, oidc):
    workstation.log_in(oidc, "ann")
    other_url = cluster.url_for(addresses=cluster.addresses[:1])
    assert name_of(workstation, "--server", other_url) is None
    assert workstation.run("auth", "token", "--for-server", other_url).returncode == FAILED

    contexts = workstation.directory / "annals" / "contexts.json"
    original = contexts.read_text()
    contexts.write_text(original.replace(cluster.url_for(), other_url))
    assert name_of(workstation) is None
    assert workstation.run("auth", "token").returncode == FAILED

    contexts.write_text(original)
    assert name_of(workstation) == "corp:ann"
    workstation.annals("context", "create", "company", other_url)
    assert not login_file(workstation).exists()


def test_a_login_that_is_cancelled_denied_or_not_mapped_stores_nothing(workstation, oidc):
    with pending_login(workstation, oidc) as (process, _):
        process.send_signal(signal.SIGINT)
        assert_login_fails(workstation, process, "cancelled")

    with pending_login(workstation, oidc) as (process, url):
        browser = FormBrowser(oidc.ca_file)
        form = FirstForm(browser.request(url)[2])
        form = FirstForm(browser.request(form.action, form.fields)[2])
        browser.request(form.action, form.fields | {"abort": "yes"})
        assert_login_fails(workstation, process, "access_denied")

    with pending_login(workstation, oidc) as (process, url):
        oidc.sign_in(url, "carol")
        assert_login_fails(workstation, process, "the server rejects it")


def test_a_login_needs_tls_to_the_server_and_a_verified_provider(workstation):
    untrusted = workstation.run("auth", "login", "--provider", "corp")
    assert untrusted.returncode == UNAVAILABLE
    assert "certificate" in untrusted.stderr

    workstation.annals("context", "create", "plain", "kurrentdb://annals.example?tls=false")
    assert workstation.run("auth", "login", "--context", "plain").returncode == USAGE


def test_a_login_outlasts_an_outage_of_the_provider_until_its_token_expires(tmp_path):
    with Company.launch(tmp_path / "cluster", size=1) as company, TokenIssuer(tmp_path / "oidc") as oidc:
        company.add_provider(oidc)
        workstation = Workstation(company, tmp_path)
        workstation.log_in(oidc, "ann")
        oidc.kill()

        change_stored_token(workstation, refresh_at=0)
        assert name_of(workstation) == "corp:ann"
        change_stored_token(workstation, refresh_at=0, expires_at=0)
        assert "cannot refresh the token" in workstation.run("auth", "whoami").stderr

        assert "has not revoked" in workstation.run("auth", "logout").stderr
        assert not login_file(workstation).exists()


def test_a_context_takes_tokens_from_a_file_or_a_command(workstation, cluster, oidc, tmp_path):
    file = tmp_path / "a token&more"
    file.write_text(oidc.token("shop") + "\n")
    workstation.annals("context", "create", "file", cluster.url_for(), "--token-file", file)
    workstation.annals("context", "create", "command", cluster.url_for(), "--token-command", f"cat '{file}'")
    assert name_of(workstation, "--context", "file") == "corp:shop"
    assert name_of(workstation, "--context", "command") == "corp:shop"

    file.unlink()
    for context in ["file", "command"]:
        assert workstation.run("auth", "whoami", "--context", context).returncode == FAILED
        assert workstation.run("auth", "login", "--context", context).returncode == USAGE
    both = ["--token-file", file, "--user", "ann"]
    assert workstation.run("context", "create", "both", cluster.url_for(), *both).returncode == USAGE


def test_annals_connect_reads_with_the_login(workstation, oidc, tmp_path):
    workstation.log_in(oidc, "dora")
    workstation.annals("stream", "append", "tried-1", "--type", "Tried", "--data", '{"note": "seen"}')
    definition = tmp_path / "hook.toml"
    definition.write_text("""
        name = "hook"
        source = { categories = ["tried"], from = "start" }
        target = { kind = "http", url = "http://127.0.0.1:1", allow_private = true }
    """)

    change_stored_token(workstation, refresh_at=0, expires_at=0)
    assert "seen" in workstation.annals("connector", "test", definition, "-o", "json")
