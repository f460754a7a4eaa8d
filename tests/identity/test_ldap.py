"""Logins through LDAP, against OpenLDAP and against a server that misbehaves.

Most tests log in over HTTP, which can carry any name and password, and can choose the client's address.
"""

import base64
import concurrent.futures
import http.client
import itertools
import json
import signal
import ssl
import subprocess
import time
from http import HTTPStatus
from pathlib import Path
from uuid import uuid4

import fake_directory as fake
import pytest
from company import TIMEOUT, Company, wait_until
from form_browser import FirstForm, FormBrowser
from identity_servers import GROUP_BASE, USER_BASE, USERS, Directory, ldif_entry
from kurrentdbclient import KurrentDBClient
from kurrentdbclient.exceptions import UnauthenticatedError

STREAM = "order-1"
ACCEPTED = HTTPStatus.OK
REJECTED = HTTPStatus.UNAUTHORIZED
UNAVAILABLE = HTTPStatus.SERVICE_UNAVAILABLE

# The constants of crates/access/src/{throttle,ldap/attempts}.rs.
FREE_FAILURES = 5
CACHE_SECONDS = 60

# Each test has a provider of its own, and so starts without cached results, failures or revocations.
PROVIDER_NAMES = (f"dir{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def company(tmp_path_factory):
    with Company.launch(tmp_path_factory.mktemp("ldap-node"), size=1) as company:
        company.annals("stream", "append", STREAM, "--type", "Placed", "--data", "{}")
        yield company


@pytest.fixture
def directory(company, tmp_path):
    with Directory(tmp_path / "slapd", next(PROVIDER_NAMES)) as server:
        company.add_provider(server)
        yield server
    company.annals("auth", "provider", "delete", server.name, "--yes")


def log_in(company, login, password, source="127.0.0.1"):
    """Reads a stream, and returns the status."""
    context = ssl.create_default_context(cafile=company.ca_file)
    connection = http.client.HTTPSConnection(
        company.addresses[0], timeout=TIMEOUT, context=context, source_address=(source, 0)
    )
    credentials = base64.b64encode(f"{login}:{password}".encode()).decode()
    try:
        connection.request("GET", f"/api/streams/{STREAM}", headers={"Authorization": f"Basic {credentials}"})
        return connection.getresponse().status
    finally:
        connection.close()


def who_is(company, login, password):
    [caller] = company.annals("auth", "whoami", url=company.url_for(login, password))
    return caller["name"], caller["groups"]


def problem(company):
    [provider] = company.annals("auth", "provider", "ls")
    return provider["problem"]


def reload(directory, users, extra_ldif=""):
    directory.kill()
    directory.load(users, extra_ldif)
    directory.start()


def binds(directory, login):
    """The number of binds as a user that slapd has received."""
    return directory.log.read_text(errors="replace").count(f'BIND dn="uid={login},{USER_BASE}" method=')


def person(cn, *attributes):
    """An entry with the password `secret`, in a mapped group."""
    fixed = [("objectClass", "inetOrgPerson"), ("cn", cn), ("sn", cn), ("userPassword", "secret")]
    return ldif_entry(f"cn={cn},{USER_BASE}", *fixed, ("memberOf", Directory.group_dn("shop-team")), *attributes)


def wait_for_audit(company, login, password, why, source="127.0.0.1"):
    """Repeats a rejected login until it is audited. Earlier denials may have used up the rate limit of the trail."""
    with KurrentDBClient(company.url) as admin:

        def is_audited():
            assert log_in(company, login, password, source) == REJECTED
            return any(why in json.loads(event.data).get("why", "") for event in admin.get_stream("$audit"))

        wait_until(f"the audit trail has: {why}", is_audited)


# --- Logging in ---


@pytest.mark.parametrize("starttls", [False, True])
@pytest.mark.parametrize("search_groups", [False, True])
def test_a_user_gets_the_mapped_groups(company, directory, starttls, search_groups):
    definition = directory.definition(starttls=starttls, search_groups=search_groups)
    company.add_provider(directory, definition.replace("cn=platform-team,ou=groups", "CN=Platform-Team, OU=groups"))
    assert problem(company) is None

    assert who_is(company, "bob", directory.passwords["bob"]) == (f"{directory.name}:bob", ["$ops", "orders"])
    assert log_in(company, "bob", directory.passwords["ann"]) == REJECTED
    assert log_in(company, "carol", directory.passwords["carol"]) == REJECTED
    wait_for_audit(company, "carol", directory.passwords["carol"], "is mapped to a group")


def test_the_whole_filter_applies_and_the_name_comes_from_the_entry(company, directory):
    user_filter = "(&(objectClass=*)(!(sn=b*b))(ou:dn:=people)(|(uid={login})(mail={login})))"
    company.add_provider(directory, directory.definition(user_filter=user_filter))
    assert who_is(company, "Ann%40example.com", directory.passwords["ann"]) == (f"{directory.name}:ann", ["orders"])
    assert log_in(company, "bob", directory.passwords["bob"]) == REJECTED


def test_an_empty_password_is_rejected_without_a_bind(company, directory):
    for password in ["", "\0", directory.passwords["ann"] + "\0"]:
        assert log_in(company, "ann", password) == REJECTED
    assert log_in(company, "ann", directory.passwords["ann"]) == ACCEPTED
    assert binds(directory, "ann") == 1


def test_a_login_cannot_change_the_filter(company, directory):
    # With only one user, a wildcard would match exactly one entry.
    reload(directory, {"ann": USERS["ann"]})
    for login in ["*", "a*", "ann)(uid=*", "ann\0", "ann\0x", r"\61nn"]:
        assert log_in(company, login, directory.passwords["ann"]) == REJECTED, login
    assert log_in(company, "ann", directory.passwords["ann"]) == ACCEPTED
    assert binds(directory, "ann") == 1


@pytest.mark.parametrize("copies", [2, 3])
def test_a_login_that_matches_several_entries_is_rejected(company, directory, copies):
    twins = "".join(person(f"twin{number}", ("uid", "twin")) for number in range(copies))
    reload(directory, USERS, twins + person("single", ("uid", "single")))
    assert log_in(company, "twin", "secret") == REJECTED
    assert log_in(company, "single", "secret") == ACCEPTED
    wait_for_audit(company, "twin", "secret", "more than one entry")


def test_an_entry_cannot_take_the_name_of_another(company, directory):
    entries = [
        person("impostor", ("uid", "Dora")),
        person("aliased", ("uid", "one"), ("uid", "two")),
        person("nameless"),
        person("honest", ("uid", "honest")),
    ]
    reload(directory, USERS, "".join(entries))
    company.add_provider(directory, directory.definition(user_filter="(cn={login})"))
    for login in ["impostor", "aliased", "nameless"]:
        assert log_in(company, login, "secret") == REJECTED, login
    assert log_in(company, "honest", "secret") == ACCEPTED


def test_a_subject_can_have_capitals_that_the_directory_converts_differently(company, directory):
    logins = ["\u039f\u0394\u039f\u03a3", "\u0130x"]
    reload(directory, USERS, "".join(person(f"user{number}", ("uid", uid)) for number, uid in enumerate(logins)))
    for login in logins:
        assert log_in(company, login, "secret") == ACCEPTED, login
        assert log_in(company, login, "wrong") == REJECTED, login


SPELLINGS_OF_ANN = ["ann", "ANN", " ann ", "\uff41\uff4e\uff4e"]


def test_all_spellings_of_a_login_are_revoked_together(company, directory):
    def statuses():
        return {log_in(company, login, directory.passwords["ann"]) for login in SPELLINGS_OF_ANN}

    assert statuses() == {ACCEPTED}
    company.annals("user", "revoke", f"{directory.name}:ann")
    assert statuses() == {REJECTED}
    assert log_in(company, "Ann", directory.passwords["ann"]) == REJECTED

    company.annals("user", "enable", f"{directory.name}:ann")
    wait_until("ann can log in again", lambda: statuses() == {ACCEPTED})


def test_guesses_are_throttled_whatever_the_spelling(company, directory):
    password = directory.passwords["ann"]
    assert log_in(company, "ann", password, source="127.0.0.2") == ACCEPTED

    # Earlier tests have not used up the audit entries of this address.
    attacker = "127.0.0.9"

    # Each guess has a new spelling. The backoff doubles, so even a slow machine soon guesses within it.
    def is_throttled(number):
        before = binds(directory, "ann")
        assert log_in(company, "ANN" + " " * number, f"guess{number}", attacker) == REJECTED
        return binds(directory, "ann") == before

    first_throttled = next(number for number in range(20) if is_throttled(number))
    assert first_throttled > FREE_FAILURES
    assert log_in(company, "ann", password, source="127.0.0.3") == ACCEPTED
    wait_for_audit(company, "ann", f"guess{first_throttled}", "too many wrong passwords", attacker)


def test_requests_with_the_same_credentials_share_their_binds(company, directory):
    requests = 32
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        statuses = pool.map(lambda _: log_in(company, "ann", directory.passwords["ann"]), range(requests))
        assert set(statuses) == {ACCEPTED}
    # A request may start a second check just as the first one ends.
    assert binds(directory, "ann") <= 2

    for _ in range(3 * FREE_FAILURES):
        assert log_in(company, "bob", "outdated") == REJECTED
    assert log_in(company, "bob", directory.passwords["bob"]) == ACCEPTED


def test_local_accounts_and_their_secrets_never_reach_the_directory(company, directory):
    local = f"local-{uuid4().hex}"
    reload(directory, USERS | {local: ["shop-team"]})
    company.annals("user", "create", local, "--password-stdin", stdin="the local password")
    key = company.create_service(f"service-{uuid4().hex}", "orders")

    assert log_in(company, local, "the local password") == ACCEPTED
    assert log_in(company, local, directory.passwords[local]) == REJECTED
    for spelling in [local.upper(), f"{local} ", local.replace("a", "\uff41")]:
        assert log_in(company, spelling, "the local password") == REJECTED
    company.annals("user", "disable", local)
    assert log_in(company, local, directory.passwords[local]) == REJECTED
    for secret in [key, f" {key}", "annals-ticket.AAAA", "eyJhbGciOiJub25lIn0.e30.AAAA"]:
        assert log_in(company, "ann", secret) == REJECTED

    assert log_in(company, "bob", directory.passwords["bob"]) == ACCEPTED
    assert (binds(directory, local), binds(directory, "ann"), binds(directory, "bob")) == (0, 0, 1)


# --- Failures of the directory ---


@pytest.mark.parametrize("starttls", [False, True])
def test_a_certificate_from_another_ca_is_rejected(company, directory, starttls):
    (company.auth_secrets_dir / "other-ca.pem").write_text(Path(company.ca_file).read_text())
    company.add_provider(directory, directory.definition(starttls=starttls, ca_file="other-ca.pem"))
    log_start = directory.log.stat().st_size
    assert log_in(company, "ann", directory.passwords["ann"]) == UNAVAILABLE
    assert "TLS handshake" in problem(company)
    assert b"BIND" not in directory.log.read_bytes()[log_start:]


def test_a_certificate_for_another_host_is_rejected(company, directory):
    directory.kill()
    directory.starttls_url = directory.starttls_url.replace("127.0.0.1", "127.0.0.2")
    directory.start()
    company.add_provider(directory, directory.definition(starttls=True))
    assert log_in(company, "ann", directory.passwords["ann"]) == UNAVAILABLE
    assert "not valid for name" in problem(company)


def test_wrong_settings_are_reported(company, directory):
    for settings, expected in [
        ({"bind_dn": f"uid=ann,{USER_BASE}"}, "the bind of the service account"),
        ({"user_base": f"ou=nobody,{USER_BASE}"}, "ldap.user_base"),
        ({"group_base": f"ou=nobody,{GROUP_BASE}"}, "ldap.group_base"),
        ({"bind_password_file": "missing"}, "cannot read missing"),
    ]:
        company.add_provider(directory, directory.definition(**settings))
        assert expected in problem(company)
        assert log_in(company, "bob", directory.passwords["bob"]) == UNAVAILABLE


def test_a_mapped_group_that_does_not_exist_is_reported(company, directory):
    def apply(mapping):
        [applied] = company.annals("auth", "provider", "apply", "/dev/stdin", stdin=directory.definition(mapping))
        return applied["problem"]

    assert apply({"shop-team": ["orders"]}) is None
    reported = apply({"shop-team": ["orders"], "shop-taem": ["orders"]})
    assert Directory.group_dn("shop-taem") in reported
    assert Directory.group_dn("shop-team") not in reported
    assert problem(company) is None


def test_a_directory_that_hangs_affects_only_new_logins(company, directory):
    [node] = company.nodes
    assert log_in(company, "ann", directory.passwords["ann"]) == ACCEPTED

    directory.process.send_signal(signal.SIGSTOP)
    assert log_in(company, "ann", directory.passwords["ann"]) == ACCEPTED
    assert log_in(company, "bob", directory.passwords["bob"]) == UNAVAILABLE
    assert node.metric("annals_ldap_failing") == 1

    # This account is new, so the node has no cached result for it.
    local = f"local-{uuid4().hex}"
    company.annals("user", "create", local, "--password-stdin", stdin="the local password")
    assert log_in(company, local, "the local password") == ACCEPTED

    directory.process.send_signal(signal.SIGCONT)
    assert log_in(company, "bob", directory.passwords["bob"]) == ACCEPTED


@pytest.mark.parametrize(
    "reply",
    [
        lambda request_id: fake.result(request_id, fake.EXTENDED_RESPONSE, 2),
        lambda request_id: fake.result(request_id, fake.BIND_RESPONSE),
        # It agrees, and then continues without TLS.
        lambda request_id: fake.result(request_id, fake.EXTENDED_RESPONSE) + fake.result(2, fake.BIND_RESPONSE),
    ],
    ids=["refused", "another reply", "no handshake"],
)
def test_no_password_is_sent_without_tls(company, directory, reply):
    with fake.FakeDirectory(directory) as server:
        server.on_start_tls = reply
        company.add_provider(directory, directory.definition(url=server.url))
        assert log_in(company, "ann", directory.passwords["ann"]) == UNAVAILABLE
    assert b"1.3.6.1.4.1.1466.20037" in server.plaintext
    for secret in [directory.bind_password, directory.passwords["ann"], USER_BASE]:
        assert secret.encode() not in server.plaintext


def test_malformed_replies_do_not_harm_the_node(company, directory):
    group = Directory.group_dn("shop-team")
    ann = {"uid": ["ann"], "memberOf": [group]}

    def found(attributes, dn="uid=ann"):
        return lambda id: [fake.entry(id, dn, attributes), fake.result(id, fake.SEARCH_DONE)]

    depth = 100_000
    nested = b"".join(b"\x30\x84" + (6 * level).to_bytes(4, "big") for level in reversed(range(depth)))
    reference = fake.element(fake.SEARCH_REFERENCE, fake.string("ldap://elsewhere/" + "x" * 10_000))
    replies = {
        "an empty message": lambda id: [b"\x30\x00"],
        "a length of 4 GiB": lambda id: itertools.chain([b"\x30\x84\xff\xff\xff\xff"], itertools.repeat(nested)),
        "a length of 2^64": lambda id: [b"\x30\x88" + b"\xff" * 8],
        "an indefinite length": lambda id: [b"\x30\x80\x00\x00"],
        "deep nesting": lambda id: [fake.message(id, fake.element(fake.SEARCH_ENTRY, fake.string("uid=a"), nested))],
        "an entry without fields": lambda id: [fake.message(id, fake.element(fake.SEARCH_ENTRY))],
        "a result without fields": lambda id: [fake.message(id, fake.element(fake.SEARCH_DONE))],
        "an entry without a name": found(ann, dn=""),
        "too many values": found(ann | {"cn": [""] * 20_000}),
        "a part of the groups": found({"uid": ["ann"], "memberOf;range=0-1499": [group]}),
        "endless entries": lambda id: itertools.repeat(fake.entry(id, "uid=ann", ann)),
        "endless referrals": lambda id: itertools.repeat(fake.message(id, reference)),
        "a referral": lambda id: [fake.result(id, fake.SEARCH_DONE, 10)],
        "the id of another request": lambda id: found(ann)(id + 1),
        "a notice of disconnection": lambda id: [fake.result(0, fake.EXTENDED_RESPONSE, 52)],
        "half a message": lambda id: [fake.entry(id, "uid=ann", ann)[:20]],
        "not LDAP": lambda id: [b"HTTP/1.1 400 Bad Request\r\n\r\n"],
    }
    [node] = company.nodes
    with fake.FakeDirectory(directory) as server:
        company.add_provider(directory, directory.definition(url=server.url))
        memory_before = node.memory_bytes("VmHWM")
        for name, reply in replies.items():
            server.on_search = reply
            assert log_in(company, "ann", "secret") == UNAVAILABLE, name
        assert node.memory_bytes("VmHWM") - memory_before < 64 * 2**20

        # The fake server is good enough for a login, so the failures above were due to the replies.
        server.on_search = found(ann)
        assert log_in(company, "ann", "secret") == ACCEPTED


# --- Open calls and sessions ---


def sign_in_to_console(company, login, password):
    browser = FormBrowser(company.ca_file)
    _, _, page = browser.request(f"{company.console_url}/sign-in")
    browser.request(f"{company.console_url}/sign-in", FirstForm(page).fields | {"login": login, "password": password})
    assert is_signed_in(company, browser)
    return browser


def is_signed_in(company, browser):
    status, _, page = browser.request(f"{company.console_url}/streams")
    return status == HTTPStatus.OK and 'type="password"' not in page


def test_a_restart_does_not_revive_the_session_of_a_removed_user(company, directory):
    browsers = {login: sign_in_to_console(company, login, directory.passwords[login]) for login in ["ann", "bob"]}
    reload(directory, {"ann": USERS["ann"]})
    company.stop()
    company.start()
    assert not is_signed_in(company, browsers["bob"])
    assert is_signed_in(company, browsers["ann"])


def test_open_calls_outlast_the_cache_and_an_outage_but_not_a_change_of_the_entry(company, directory):
    [node] = company.nodes
    stream = f"order-{uuid4().hex}"
    clients = {
        login: KurrentDBClient(company.url_for(login, directory.passwords[login])) for login in ["ann", "bob", "dora"]
    }
    subscriptions = {login: client.subscribe_to_stream(stream, timeout=600) for login, client in clients.items()}
    browsers = {login: sign_in_to_console(company, login, directory.passwords[login]) for login in clients}
    logged_in_at = time.monotonic()

    def receives_an_event(login):
        return next(subscriptions[login]).stream_name == stream

    directory.kill()
    wait_until("a recheck has failed", lambda: node.metric("annals_ldap_failing") == 1)
    company.annals("stream", "append", stream, "--type", "Placed", "--data", "{}")
    assert all(map(receives_an_event, subscriptions))

    # Bob leaves one of his groups, and Dora the company.
    directory.load({"ann": USERS["ann"], "bob": ["shop-team"]})
    directory.start()
    for login in ["bob", "dora"]:
        wait_until(f"the session of {login} has ended", lambda: not is_signed_in(company, browsers[login]))
        with pytest.raises(UnauthenticatedError):
            next(subscriptions[login])
    assert who_is(company, "bob", directory.passwords["bob"]) == (f"{directory.name}:bob", ["orders"])
    assert log_in(company, "dora", directory.passwords["dora"]) == REJECTED

    # Ann's call continues after her password has left the cache.
    time.sleep(max(0, logged_in_at + CACHE_SECONDS - time.monotonic()))
    binds_before = binds(directory, "ann")
    assert log_in(company, "ann", directory.passwords["ann"]) == ACCEPTED
    assert binds(directory, "ann") == binds_before + 1
    company.annals("stream", "append", stream, "--type", "Placed", "--data", "{}")
    assert receives_an_event("ann")
    assert is_signed_in(company, browsers["ann"])
    assert node.metric("annals_ldap_identities_withdrawn_total") >= 2
    for client in clients.values():
        client.close()


# --- Consumer groups ---


def test_a_group_parks_no_event_that_an_absent_external_consumer_may_read(company, directory):
    category = f"parcel{uuid4().hex}"
    source = f"$ce-{category}"
    login = f"consumer-{uuid4().hex}"
    key = company.create_service(login)
    company.annals("group", "create", source, "g", "--resolve-links")
    company.annals("group", "consumers", source, "g", "--set", f"{login},orders")

    # Only the directory has members of `orders`. Their events are the oldest, so they would be parked first.
    for name, reader, thousands in [("shop", "orders", 1), ("private", "nobody", 11)]:
        stream = f"{category}-{name}"
        company.annals("stream", "meta", "set", stream, json.dumps({"$acl": {"$r": [reader]}}), "--yes")
        for _ in range(thousands):
            company.annals("stream", "append", stream, stdin='{"type":"Placed"}\n' * 1000)

    consume = [company.binary, "group", "consume", source, "g", "--server", company.url_for(login, key)]
    with subprocess.Popen(consume, stdout=subprocess.DEVNULL) as consumer:
        try:
            wait_until("events are parked", lambda: company.annals("group", "parked", "ls", source, "g"))
        finally:
            consumer.kill()
    parked = company.annals("group", "parked", "ls", source, "g")
    assert {entry["stream"] for entry in parked} == {f"{category}-private"}
