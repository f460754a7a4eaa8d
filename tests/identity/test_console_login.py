"""Signing in to the console through a provider, over HTTP. tests/console/sso.js does so in a browser."""

import json
import re
import urllib.parse
from secrets import token_urlsafe

import launcher
import pytest
from company import Company, wait_until
from form_browser import FormBrowser
from identity_servers import Directory, TokenIssuer

SESSION = "__Host-annals-session"
ATTEMPT = "__Host-annals-sign-in"


def parameters_of(url):
    return dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(url).query))


def with_parameters(url, **changes):
    return f"{url.partition('?')[0]}?{urllib.parse.urlencode(parameters_of(url) | changes)}"


class Visitor:
    """Sends requests to any node, with cookies that a test can copy and change."""

    def __init__(self, company, **cookies):
        self.company = company
        self.cookies = cookies | {"annals-token": "t"}

    def request(self, target, form=None, node=0):
        parts = urllib.parse.urlsplit(target)
        url = f"https://{self.company.addresses[node]}{parts.path}?{parts.query}"
        cookie = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        form = None if form is None else form | {"token": "t"}
        status, headers, page = FormBrowser(self.company.ca_file).request(url, form, {"Cookie": cookie})
        for line in headers.get_all("Set-Cookie", []):
            name, _, value = line.partition(";")[0].partition("=")
            self.cookies[name] = value
        return status, headers, page

    def copy(self):
        return Visitor(self.company, **self.cookies)

    def start(self, back="/streams", provider="corp"):
        """Returns the authorization URL."""
        status, headers, page = self.request(f"/sign-in/{provider}?{urllib.parse.urlencode({'back': back})}")
        assert status == 303, page
        return headers["Location"]

    def sign_in(self, oidc, user, back="/streams"):
        status, headers, page = self.request(oidc.sign_in(self.start(back), user))
        assert status == 200, page
        return headers, page

    def statuses(self):
        """Returns the status of a page on each node."""
        return {self.request("/streams", node=node)[0] for node in range(len(self.company.addresses))}

    def assert_rejected(self, callback, reason):
        """Checks that a callback starts no session, and that the audit trail has the reason."""

        def count():
            entries = self.company.annals("stream", "read", "$audit")
            return sum(reason in json.dumps(entry) for entry in entries)

        before = count()
        status, _, page = self.request(callback)
        assert status == 403, page
        assert SESSION not in self.cookies
        wait_until(f"the audit trail has: {reason}", lambda: count() > before)


@pytest.fixture
def visitor(cluster):
    return Visitor(cluster)


def test_the_callback_can_reach_another_node_and_the_session_works_on_all(visitor, oidc):
    authorization = visitor.start("/streams?prefix=a")
    assert parameters_of(authorization)["code_challenge_method"] == "S256"
    assert "streams" not in authorization

    status, headers, _ = visitor.request(oidc.sign_in(authorization, "ann"), node=1)
    assert (status, headers["Refresh"]) == (200, "0; url=/streams?prefix=a")
    assert visitor.cookies[ATTEMPT] == ""
    assert visitor.statuses() == {200}


def test_a_callback_with_a_wrong_state_or_issuer_is_rejected(visitor, oidc):
    callback = oidc.sign_in(visitor.start(), "ann")
    visitor.assert_rejected(with_parameters(callback, state=token_urlsafe(32)), "the state does not match")
    visitor.copy().assert_rejected(with_parameters(callback, iss="https://evil.example"), "another issuer")
    Visitor(visitor.company).assert_rejected(callback, "the state does not match")

    # None of those has used up the code, or cancelled the attempt.
    assert visitor.request(callback)[0] == 200


def test_a_wrong_nonce_is_rejected(visitor, oidc):
    authorization = with_parameters(visitor.start(), nonce=token_urlsafe(32))
    visitor.assert_rejected(oidc.sign_in(authorization, "ann"), "the wrong nonce")


def test_a_replayed_code_is_rejected(visitor, oidc):
    callback = oidc.sign_in(visitor.start(), "ann")
    thief = visitor.copy()
    assert visitor.request(callback)[0] == 200
    thief.assert_rejected(callback, "invalid_grant")


def test_a_stolen_code_does_not_work_in_another_attempt(visitor, oidc):
    stolen = oidc.sign_in(visitor.start(), "dora")
    thief = Visitor(visitor.company)
    own_state = parameters_of(thief.start())["state"]
    thief.assert_rejected(with_parameters(stolen, state=own_state), "invalid_grant")


def test_a_user_without_a_mapped_group_is_rejected(visitor, oidc):
    visitor.assert_rejected(oidc.sign_in(visitor.start(), "carol"), "is mapped to a group")


@pytest.mark.parametrize("back", ["https://evil.example", "//evil.example", "/\\evil.example", "/\t/evil.example"])
def test_a_sign_in_never_continues_to_another_site(visitor, oidc, back):
    headers, page = visitor.sign_in(oidc, "ann", back)
    assert headers["Refresh"] == "0; url=/"
    assert "evil" not in page


def test_after_a_sign_out_a_copy_of_the_cookie_is_dead_on_all_nodes(visitor, oidc):
    visitor.sign_in(oidc, "ann")
    thief = visitor.copy()
    assert thief.statuses() == {200}
    assert visitor.request("/sign-out", {}, node=2)[0] == 303
    assert thief.statuses() == {401}


def test_pages_and_actions_have_the_permissions_of_the_mapped_groups(cluster, oidc):
    administrator = Visitor(cluster)
    administrator.sign_in(oidc, "dora")
    sections = ["/groups", "/projections", "/connectors", "/operations", "/erasures", "/users", "/audit"]
    for path in ["/", "/events?log=true", *sections]:
        assert administrator.request(path)[0] == 200, path
    assert oidc.issuer in administrator.request("/providers")[2]

    user = Visitor(cluster)
    user.sign_in(oidc, "ann")
    for path, status in [("/", 200), ("/groups", 200), ("/events", 200), ("/users", 403), ("/providers", 403)]:
        assert user.request(path)[0] == status, path


def test_a_directory_user_signs_in_with_the_password_form_but_a_token_does_not(visitor, ldap, oidc):
    for login, password in [("$token", oidc.token()), ("ann", "wrong"), ("carol", ldap.passwords["carol"])]:
        assert visitor.request("/sign-in", {"login": login, "password": password})[0] == 401, login
    assert visitor.request("/sign-in", {"login": "ANN", "password": ldap.passwords["ann"]})[0] == 303
    assert "dir:ann" in visitor.request("/streams", node=1)[2]


def test_the_node_keeps_neither_the_code_nor_the_tokens_of_the_provider(visitor, oidc):
    callback = oidc.sign_in(visitor.start(), "bob")
    secrets = [parameters_of(callback)["code"], visitor.cookies[ATTEMPT].partition(".")[0], oidc.client_secret]
    _, headers, page = visitor.request(callback)

    events = json.dumps(visitor.company.annals("log", "read"))
    logs = "".join(node.log.read_text() for node in visitor.company.nodes)
    assert "$SessionStarted" in events
    for secret in [*secrets, visitor.cookies[SESSION]]:
        assert secret not in events + logs
    assert not re.search(r"eyJ[\w-]+\.eyJ", events + logs + page + str(headers))


def test_sessions_end_with_a_revocation_and_need_a_quorum(tmp_path):
    with (
        Company.launch(tmp_path / "cluster") as company,
        Directory(tmp_path / "ldap") as ldap,
        TokenIssuer(tmp_path / "oidc", redirect_urls=[company.callback_url("corp")]) as oidc,
    ):
        company.add_provider(ldap)
        company.add_provider(oidc)
        ann, bob, dora = Visitor(company), Visitor(company), Visitor(company)
        ann.sign_in(oidc, "ann")
        bob.sign_in(oidc, "bob")
        dora.request("/sign-in", {"login": "dora", "password": ldap.passwords["dora"]})
        assert [user.statuses() for user in (ann, bob, dora)] == [{200}] * 3

        company.annals("user", "revoke", "corp:ann", "--sign-out")
        company.annals("user", "revoke", "dir:dora")
        assert [user.statuses() for user in (ann, bob, dora)] == [{401}, {200}, {401}]
        company.annals("user", "enable", "dir:dora")
        assert dora.statuses() == {401}

        # A session follows the mappings, and outlasts an outage of the provider.
        oidc.kill()
        assert bob.request("/operations")[0] == 200
        company.add_provider(oidc, oidc.definition({"shop-team": ["orders"]}))
        assert (bob.request("/operations")[0], bob.statuses()) == (403, {200})

        # Without a quorum, only an account gets a session.
        for node in company.nodes[1:]:
            node.stop()
        late = Visitor(company)
        assert late.request("/sign-in", {"login": "bob", "password": ldap.passwords["bob"]})[0] == 503
        assert SESSION not in late.cookies
        assert late.request("/sign-in", {"login": "admin", "password": launcher.ADMIN_PASSWORD})[0] == 303
        for node in company.nodes[1:]:
            node.start()
        for node in company.nodes:
            node.wait_ready()
