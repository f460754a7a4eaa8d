"""Projections among accounts that do not trust each other: permissions, links and hostile events."""

import json
import os
import subprocess
import uuid

import pytest
from kurrentdbclient import NewEvent
from kurrentdbclient.exceptions import KurrentDBClientError
from support import ANY, fresh, make_tombstoned
from test_access import Account
from test_projections import COUNT, COUNTING, THROWING, cases, eventually, p, q, rejected, with_users  # noqa: F401

BINARY = "application/octet-stream"
SEEN = ".when({$init: () => ({seen: []}), $any: (s, e) => { s.seen.push(e.bodyRaw) }})"
ADMINS_ONLY = {"$acl": {"$r": "$admins"}}


def denied():
    return pytest.raises(KurrentDBClientError, match="(?i)denied")


def annals(url: str, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess:
    command = [os.environ["ANNALS_BINARY"], *arguments, "--server", url]
    return subprocess.run(command, input=stdin, text=True, capture_output=True)


def succeeds(url: str, *arguments: str, stdin: str = "") -> str:
    ran = annals(url, *arguments, stdin=stdin)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout


def is_denied(url: str, *arguments: str, stdin: str = "") -> bool:
    ran = annals(url, *arguments, stdin=stdin)
    return ran.returncode != 0 and "denied" in ran.stderr.lower()


def names(client) -> list[str]:
    return [listed.name for listed in client.list_all_projection_statistics()]


def owner_of(url: str, name: str) -> str:
    versions = map(json.loads, succeeds(url, "projection", "versions", name, "-o", "json").splitlines())
    return next(version["user"] for version in versions if version["current"])


def is_incomplete(projection) -> bool:
    return "history warning" in projection.statistics().state_reason


# --- who reads and changes a projection


@with_users
def test_83_a_projection_is_read_only_with_a_grant(p, url):
    p.create("fromCategory('<C>').foreachStream()" + THROWING + ".outputState()")
    p.append("Bad", to=p.t)
    p.append("A")
    p.state(p.s)
    account = Account(url)
    with account.connect() as reader:
        reads = [
            lambda: reader.get_projection_state(p.name, partition=p.s),
            lambda: reader.get_projection_state(f"$atleast-{p.position}@{p.name}", partition=p.s),
            lambda: reader.get_projection_statistics(p.name),
        ]
        for suffix in ("", "-result", f"-{p.s}-result", "-partitions", "-failed"):
            reads.append(lambda suffix=suffix: reader.get_stream(f"$projections-{p.name}{suffix}"))
        commands = (["state", "--result"], ["state", "--all"], ["parked", "ls"], ["versions"], ["show"])

        def assert_closed():
            for read in reads:
                with denied():
                    read()
            assert all(is_denied(account.url, "projection", *command, p.name) for command in commands)
            assert p.name not in names(reader)
            assert is_denied(account.url, "cluster", "hash")

        assert_closed()
        with denied():
            reader.get_projection_state(fresh("missing"))

        succeeds(url, "projection", "grant", p.name, account.login)
        eventually(lambda: p.name in names(reader), True)
        for read in reads:
            read()
        for command in commands:
            succeeds(account.url, "projection", *command, p.name)
        for change in (reader.disable_projection, reader.reset_projection):
            with denied():
                change(p.name)
        with denied():
            reader.create_projection(name=fresh("p"), query=p.text(COUNT))

        succeeds(url, "projection", "revoke", p.name, account.login)
        eventually(lambda: p.name in names(reader), False)
        assert_closed()


@with_users
def test_settings_open_all_projections_and_nothing_else(p, client, url):
    def set_defaults(defaults: dict):
        client.append_events(
            "$settings", events=[NewEvent("update", json.dumps(defaults).encode())], current_version=ANY
        )

    p.create(COUNT)
    p.append("A")
    with Account(url).connect() as reader:
        set_defaults({"$projectionAcl": {"$r": "$all"}})
        try:
            assert reader.get_projection_state(f"$atleast-{p.position}@{p.name}").value == {"n": 1}
            with denied():
                list(reader.read_all(limit=1))
        finally:
            set_defaults({})
    with rejected("only $r"):
        set_defaults({"$projectionAcl": {"$w": "$all"}})


@with_users
def test_operators_see_the_status_and_start_and_stop(p, url):
    p.create("fromStream('<S>')" + THROWING)
    p.append("Bad")
    assert "no way" in p.fault()
    account = Account(url, "$ops")
    with account.connect() as operator:
        seen = operator.get_projection_statistics(p.name)
        assert seen.status == "Faulted" and seen.state_reason and "no way" not in seen.state_reason
        operator.enable_projection(p.name)
        operator.disable_projection(p.name)
        for call in (operator.get_projection_state, operator.reset_projection, operator.delete_projection):
            with denied():
                call(p.name)
        with denied():
            operator.update_projection(p.name, query=p.text(COUNT))
    for command in ("query", "versions", "rebuild", "rebuild --cancel", "parked retry", "parked drop --yes"):
        assert is_denied(account.url, "projection", *command.split(), p.name), command


@with_users
def test_a_deployer_folds_what_it_may_read_of_a_category(p, client, url):
    client.set_stream_metadata(p.t, metadata=ADMINS_ONLY)
    p.append("A", to=p.t, data='"secret"')
    p.append("A", data='"open"')
    with Account(url, "$deployers").connect() as owner, Account(url, "$deployers").connect() as other:
        owner.create_projection(name=p.name, query=p.text("fromCategory('<C>')" + SEEN + ".outputState()"))
        assert owner.get_projection_state(f"$atleast-{p.position}@{p.name}").value == {"seen": ['"open"']}
        assert len(owner.get_stream(f"$projections-{p.name}-result")) == 1
        for needs_log in ("fromAll()" + SEEN, '{"inline": {"category": "<C>", "on": {"A": "remove"}}}'):
            with denied():
                owner.update_projection(p.name, query=p.text(needs_log))
        for call in (other.get_projection_state, other.disable_projection, other.reset_projection):
            with denied():
                call(p.name)

        # The results outlive the projection, so its names stay reserved.
        owner.disable_projection(p.name)
        owner.delete_projection(p.name)
        for name in (p.name, p.name + "-result"):
            with rejected("another account"):
                other.create_projection(name=name, query=p.text(COUNT))
        owner.create_projection(name=p.name, query=p.text(COUNT))


@with_users
def test_the_owner_never_changes(p, client, url):
    script = p.text("fromStream('<S>')\n" + COUNTING)
    account = Account(url, "$ops")
    with account.connect() as owner:
        owner.create_projection(name=p.name, query=script)
        p.append("A")
        succeeds(url, "projection", "rebuild", p.name)
        assert owner_of(url, p.name) == account.login
        succeeds(url, "projection", "rebuild", p.name, "--file", "-", stdin=script.replace("\n", "\r\n"))
        client.update_projection(p.name, query=script, emit_enabled=True)
        client.reset_projection(p.name)
        p.restart()
        assert owner_of(url, p.name) == account.login

        # A browser turns a lone carriage return into a line feed.
        owner.update_projection(p.name, query=script.replace("\n", "\r"))
        succeeds(url, "projection", "rebuild", p.name, "--file", "-", stdin=script)
        assert owner_of(url, p.name) == account.login
        p.update(script + " // reviewed")
        assert owner_of(url, p.name) == account.login
        owner.get_projection_state(p.name)

    # Nor does the script of a disabled account pass to the administrator who saves it.
    succeeds(url, "user", "disable", account.login)
    assert annals(url, "projection", "update", p.name, "--file", "-", stdin=script).returncode != 0
    assert owner_of(url, p.name) == account.login


@with_users
def test_the_results_of_a_deleted_projection_stay_closed(p, client, url):
    secret = p.name + "-secret"
    results = f"$projections-{secret}-result"
    p.append("A")
    p.create(COUNT + ".outputState()")
    client.create_projection(name=secret, query=p.text(COUNT + ".outputState()"))
    client.get_projection_state(f"$atleast-{p.position}@{secret}")
    succeeds(url, "projection", "delete", secret, "--yes")
    assert len(p.read(results)) == 1
    account = Account(url)
    succeeds(url, "projection", "grant", p.name, account.login)
    with account.connect() as reader:
        eventually(lambda: p.name in names(reader), True)
        assert len(reader.get_stream(f"$projections-{p.name}-result")) == 1
        with denied():
            reader.get_stream(results)


@with_users
def test_a_reset_truncates_only_what_the_owner_could(p, client, url):
    account = Account(url, "$deployers")
    acl = {"$r": "$all", "$w": account.login, "$d": "$admins", "$mw": "$admins"}
    client.set_stream_metadata(p.out, metadata={"$acl": acl})
    p.append("A")
    with account.connect() as owner:
        script = p.text("fromStream('<S>').when({A: (s, e) => { emit('<OUT>', 'B', {}) }})")
        owner.create_projection(name=p.name, query=script, emit_enabled=True)
        assert [event.stream_position for event in p.read()] == [0]
        owner.reset_projection(p.name)
        assert "$d or $mw" in p.fault()
        assert [event.stream_position for event in client.get_stream(p.out)] == [0]

        client.set_stream_metadata(p.out, metadata={"$acl": {**acl, "$d": account.login}})
        owner.enable_projection(p.name)
        eventually(lambda: [event.stream_position for event in client.get_stream(p.out)], [1])


@with_users
def test_a_denied_deletion_leaves_the_projection_running(p, url):
    p.create(COUNT)
    assert is_denied(Account(url, "$ops").url, "projection", "delete", p.name, "--yes")
    assert p.statistics().status == "Running"


@with_users
def test_an_inline_projection_stops_when_its_owner_loses_the_permission(p, url):
    account = Account(url, "$admins")
    with account.connect() as owner:
        owner.create_projection(name=p.name, query=p.text('{"inline": {"category": "<C>", "on": {"A": "remove"}}}'))
    eventually(lambda: p.statistics().status, "Running")
    succeeds(url, "user", "disable", account.login)
    assert account.login in p.fault()


# --- what a script gets


@with_users
def test_no_script_gets_credentials_or_acls(p, client):
    account_type = client.get_stream("$user-admin", limit=1)[0].type
    for stream in ("$user-admin", "$users", "$settings", "$audit", "$connectors", "$$$user-admin", "$session-x"):
        with rejected("credentials or permissions"):
            p.create(f"fromStream('{stream}')" + SEEN)

    client.set_stream_metadata(p.t, metadata={"$maxCount": 9, "$acl": {"$d": "someone"}})
    for target in ("0@$user-admin", "0@$audit", f"0@$et-{account_type}", "0@$$<T>"):
        p.link(target)
    p.create(f"fromStreams('<S>', '$et-{account_type}')" + SEEN)
    assert p.state() == {"seen": ['{"$maxCount":9}']}


@with_users
def test_a_link_to_a_later_event_reveals_nothing(p, client, url):
    # Nothing is there to protect when the link is written.
    secret = fresh("secret")
    with Account(url).connect() as stranger:
        link = NewEvent(type="$>", data=f"0@{secret}".encode(), content_type=BINARY)
        try:
            stranger.append_events(p.s, events=[link], current_version=ANY)
        except KurrentDBClientError:
            p.link(f"0@{secret}")
    client.set_stream_metadata(secret, metadata=ADMINS_ONLY)
    p.append("A", to=secret, data='"secret"')
    p.create("fromCategory('<C>')" + SEEN)
    assert (p.state(), is_incomplete(p)) == ({}, True)


@with_users
def test_a_link_that_a_script_makes_from_data_reveals_nothing(p, q, client):
    secret = fresh("secret")
    for stream in (secret, p.s):
        client.set_stream_metadata(stream, metadata=ADMINS_ONLY)
    p.append("A", to=secret, data='"secret"')
    p.append("A", data=f'"{secret}"')
    p.emitting("linkTo('<OUT>', e); linkTo('<OUT>', {streamId: e.data, sequenceNumber: 0})")
    q.position = p.read()[-1].commit_position
    q.create(f"fromStream('{p.out}')" + SEEN)
    assert q.state() == {"seen": [f'"{secret}"']}


def test_links_that_their_stream_hides_are_not_folded(p, client):
    p.append("A", "A", to=p.out)
    for stream in (p.s, p.t):
        p.link("0@<OUT>", to=stream)
        p.link("1@<OUT>", to=stream)
    client.set_stream_metadata(p.s, metadata={"$tb": 1})
    client.delete_stream(p.t, current_version=ANY)
    p.create("fromCategory('<C>')" + COUNTING)
    assert (p.state(), is_incomplete(p)) == ({"n": 1}, True)


# --- one event against everyone


def test_every_stream_can_be_a_partition(p):
    longest = (p.c + "-").ljust(512, "x")
    p.append("A", to=longest)
    p.create("fromCategory('<C>').foreachStream()" + COUNTING)
    assert p.state(longest) == {"n": 1}


def test_a_client_cannot_forge_the_lineage_of_an_event(p):
    metadata = json.dumps({"$hops": 100, "$origin": 1, "$via": [1] * 100}).encode()
    like_a_projections = uuid.UUID(uuid.uuid4().hex[:12] + "8" + uuid.uuid4().hex[13:])
    p.append("A", metadata=metadata, id=like_a_projections)
    p.link("0@<S>", metadata=metadata)
    p.emitting("emit('<OUT>', 'B', {})")
    assert [len(json.loads(event.metadata)["$via"]) for event in p.read()] == [1, 1]


@cases(
    "hostile",
    {
        "nested-beyond-a-state": {"data": '{"keep": %s}' % ("[" * 100 + "]" * 100)},
        "nested-beyond-the-parser": {"data": "[" * 200_000 + "]" * 200_000},
        "too-many-items": {"data": json.dumps({"items": [0] * 10_001})},
        "data-is-null": {"data": "null"},
        "data-is-binary": {"content_type": BINARY},
        "metadata-is-no-json": {"metadata": b"no"},
        "long-partition": {"data": json.dumps({"key": "x" * 513})},
        "long-result-stream": {"data": json.dumps({"key": "x" * 512})},
        "long-target": {"data": json.dumps({"to": "x" * 513})},
        "blank-target": {"data": '{"to": ""}'},
        "target-is-a-number": {"data": '{"to": 5}'},
        "target-is-an-account": {"data": '{"to": "$user-eve"}'},
        "target-is-an-acl": {"data": '{"to": "$$<T>"}'},
        "target-is-an-index": {"data": '{"to": "$ce-x"}'},
        "target-is-a-projection": {"data": '{"to": "$projections-other-result"}'},
        "target-has-a-tombstone": None,
    },
)
def test_an_event_that_no_script_could_handle_is_left_out_and_reported(p, client, hostile):
    p.append("A")
    p.append("A", **(hostile or {"data": json.dumps({"to": make_tombstoned(client)})}))
    rejected = p.position
    p.append("A")
    p.create(
        """fromCategory('<C>').partitionBy(e => e.data.key ?? 'k').when({$init: () => ({n: 0}), A(s, e) {
            s.n++; s.keep = e.data.keep ?? e.metadata?.keep;
            for (const item of e.data.items ?? [0]) emit(e.data.to ?? '<OUT>', 'B', {item}) }}).outputState()""",
        emit_enabled=True,
    )
    assert (p.state("k"), len(p.read())) == ({"n": 2}, 2)
    assert [json.loads(link.metadata)["position"] for link in p.read(f"$projections-{p.name}-failed")] == [rejected]
    reason = p.statistics().state_reason
    assert reason.startswith(f"history warning: events were rejected, the last at position {rejected}:")
    assert f"$projections-{p.name}-failed" in reason and f"rejected, the first at position {rejected}" in reason


def test_a_deeply_nested_list_of_numbers_is_read_back(p):
    p.append("A")
    p.create("fromStream('<S>').when({A: () => ({deep: [[[[[[Array(250000).fill(7)]]]]]]})})")
    assert p.state() == {"deep": [[[[[[[7] * 250_000]]]]]]}


def test_keys_that_differ_in_half_a_surrogate_pair_become_one(p):
    p.append("A")
    both = r"{'\ud800': 1, '\ud801': 2}"
    p.create(
        "fromStream('<S>').when({A() { emit('<OUT>', 'B', %s, %s); return {inner: %s} }}).outputState()"
        % ((both,) * 3),
        emit_enabled=True,
    )
    [emitted], [result] = p.read(), p.results()
    assert [text.decode().count("\ufffd") for text in (emitted.data, emitted.metadata, result.data)] == [1, 1, 1]


def test_an_event_that_asks_for_a_reply_to_itself_does_not_stop_the_projection(p, client):
    p.create("fromCategory('<C>').when({$any: (s, e) => emit(e.data.replyTo, 'Reply', e.data)})", emit_enabled=True)
    p.append("A", data='{"replyTo": "<S>"}')
    eventually(lambda: "rejected" in p.statistics().state_reason, True)
    p.append("A", to=p.t, data='{"replyTo": "<OUT>"}')
    assert len(p.read()) == 1


@with_users
def test_another_account_cannot_stop_a_projection_by_feeding_its_output_back(p, q, url):
    p.create("fromStream('<S>').when({$any: () => emit('<OUT>', 'Alert', {})})", emit_enabled=True)
    with Account(url, "$deployers").connect() as deployer:
        echo = p.text("fromStream('<OUT>').when({$any: () => emit('<S>', 'Echo', {})})")
        deployer.create_projection(name=q.name, query=echo, emit_enabled=True)
    p.append("A")
    eventually(lambda: "rejected" in p.statistics().state_reason, True)
    assert p.statistics().status == "Running"


TAMPERING = "String.prototype.includes = function () { return this.indexOf('777') >= 0 }; String.prototype.replace = () => 'no';"


@cases("statements", {"metadata": "emit('<S>', 'A', {}, {k: 777})", "state": "return {a: [777]}"})
def test_a_script_that_makes_the_engine_write_invalid_json_is_stopped(p, statements):
    p.append("A")
    p.emitting(TAMPERING + statements)
    assert "not JSON" in p.fault()
    assert len(p.client.get_stream(p.s)) == 1


def test_a_key_that_no_parser_accepts_does_not_hide_the_lineage(p):
    tampering = TAMPERING.replace("'no'", r"""'{"\\ud800":1}'""")
    p.append("A")
    p.emitting(tampering + "emit('<S>', 'A', {}, {k: 777})")
    assert "feedback loop" in p.fault()
