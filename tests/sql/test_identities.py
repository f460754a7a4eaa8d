"""Logins with tokens, API keys and LDAP passwords, against real providers."""

import json
import ssl
import subprocess
import urllib.request

import launcher
import psycopg
import pytest
from identity_servers import Directory, TokenIssuer
from support import SERVER, TIMEOUT, Deployment, wait_until

# The token of `large` is longer than any other message before a login may be.
PADDING = [f"padding-{number:032}" for number in range(180)]
SERVICES = {name: ["shop-team"] for name in ["shop", "billing", "leaving"]} | {
    "large": ["shop-team", *PADDING],
    "stranger": ["visitors"],
}
OWN_EVENTS = "SELECT current_user, session_user, count(*) FROM events WHERE category = 'own'"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """A node with the providers `corp` and `dir`, and one stream each that only `shop`, `ann` and `robot` may read."""
    directory = tmp_path_factory.mktemp("identities")
    secrets = directory / "secrets"
    secrets.mkdir()
    address = f"{launcher.HOST}:{launcher.free_ports(1)[0]}"
    with (
        TokenIssuer(directory / "oidc", services=SERVICES) as oidc,
        Directory(directory / "ldap") as ldap,
        Deployment(nodes=1, tls=True, settings=[f"auth_secrets_dir={secrets}", f"sql_address={address}"]) as site,
    ):
        for provider, definition in [(oidc, oidc.definition(clock_skew_seconds=0)), (ldap, ldap.definition())]:
            provider.install(secrets)
            site.annals("auth", "provider", "apply", "/dev/stdin", stdin=definition)
        for number, reader in enumerate(["corp:shop", "dir:ann", "robot"]):
            site.annals("stream", "meta", "set", f"own-{number}", json.dumps({"$acl": {"$r": reader}}))
            site.annals("stream", "append", f"own-{number}", "--type", "T", "--data", "{}")
        with site.start_sql("--listen", address) as sql:
            sql.address = address
            site.oidc, site.ldap, site.sql = oidc, ldap, sql
            yield site


def rows_with_token(site, token):
    return site.sql.rows(OWN_EVENTS, user="$token", password=token)


def test_clients_with_tokens_share_a_login_but_not_a_name_or_permissions(site):
    token = site.oidc.token("shop")
    assert rows_with_token(site, token) == [("corp:shop", "corp:shop", 1)]
    assert rows_with_token(site, site.oidc.token("billing")) == [("corp:billing", "corp:billing", 0)]
    roles = site.sql.rows("SELECT rolname FROM pg_roles WHERE rolcanlogin", user="$token", password=token)
    assert roles == [("corp:shop",)]
    assert token not in site.sql.log.read_text()


def test_a_token_can_have_12_kib(site):
    token = site.oidc.token("large")
    assert 10_000 < len(token) <= 12 * 1024
    assert rows_with_token(site, token) == [("corp:large", "corp:large", 0)]
    with pytest.raises(psycopg.OperationalError):
        rows_with_token(site, token.ljust(12 * 1024 + 1, "A"))


def test_rejected_tokens_do_not_lock_out_other_clients(site):
    for token in [site.oidc.token("stranger"), *(f"a.b.{number}" for number in range(7))]:
        with pytest.raises(psycopg.OperationalError, match="token authentication failed"):
            rows_with_token(site, token)
    assert rows_with_token(site, site.oidc.token("shop"))


def test_a_session_ends_with_a_clear_error_when_its_token_expires(site):
    def has_ended():
        try:
            connection.execute("SELECT 1")
        except psycopg.errors.InvalidPassword as error:
            assert "expired" in str(error)
            return True

    with site.sql.connect("$token", site.oidc.token("shop", lifetime=5)) as connection:
        wait_until(has_ended, "the token has expired")


def test_a_revocation_applies_to_the_next_statement(site):
    with site.sql.connect("$token", site.oidc.token("leaving")) as connection:
        connection.execute(OWN_EVENTS)
        site.annals("user", "revoke", "corp:leaving")
        with pytest.raises(psycopg.errors.InvalidPassword, match="revoked"):
            connection.execute(OWN_EVENTS)


def test_an_api_key_is_the_password_of_its_account(site):
    site.annals("user", "create", "robot", "--service")
    key = json.loads(site.annals("user", "key", "create", "robot", "--expires", "1d", "-o", "json"))["secret"]
    assert site.sql.rows(OWN_EVENTS, user="robot", password=key) == [("robot", "robot", 1)]
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        site.sql.connect("admin", key)


def test_an_ldap_user_has_the_name_of_its_entry(site):
    assert site.sql.rows(OWN_EVENTS, user="ANN", password=site.ldap.passwords["ann"]) == [("dir:ann", "dir:ann", 1)]


def test_the_http_api_and_the_command_line_pass_a_token_on(site, tmp_path):
    token = site.oidc.token("shop")
    headers = {"content-type": "application/json", "authorization": f"Bearer {token}"}
    body = json.dumps({"statement": "SELECT current_user"}).encode()
    request = urllib.request.Request(f"https://{site.nodes[0].address}/api/sql", body, headers)
    context = ssl.create_default_context(cafile=site.ca_file)
    with urllib.request.urlopen(request, context=context, timeout=TIMEOUT) as response:
        assert "corp:shop" in response.read().decode()

    (tmp_path / "token").write_text(token)
    command = [SERVER, "sql", "--server", f"{site.anonymous_url()}&tokenFile={tmp_path}/token", "SELECT current_user"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, env=launcher.clean_environment())
    assert "corp:shop" in result.stdout, result.stderr
