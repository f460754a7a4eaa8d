"""The admission gate and the table of system streams (docs/reference/access.md#system-streams), as an official client sees them."""

import json
import os
import subprocess
from contextlib import contextmanager

import pytest
from kurrentdbclient import NewEvent, NewEvents
from kurrentdbclient.exceptions import AccessDeniedError, KurrentDBClientError
from support import ANY, events, fresh, is_missing
from test_access import Account, ann, bob, pytestmark  # noqa: F401
from test_projections import eventually, p  # noqa: F401

EVERYTHING = {right: "$all" for right in ("$r", "$w", "$d", "$mr", "$mw")}


def append(client, stream: str, data: object = None, **fields) -> None:
    event = NewEvent(type="T", data=json.dumps(data or {}).encode(), **fields)
    client.append_events(stream, events=[event], current_version=ANY)


def set_acl(client, stream: str, acl: dict) -> None:
    append(client, f"$${stream}", {"$acl": acl})


def link(target: str) -> NewEvent:
    return NewEvent(type="$>", data=target.encode(), content_type="application/octet-stream")


def save_snapshot(client, stream: str, through: int) -> None:
    append(client, f"$snapshot-sum@{stream}", {"sum": 0}, metadata=json.dumps({"$through": through}).encode())


@contextmanager
def defaults(client, settings: dict):
    append(client, "$settings", settings)
    try:
        yield
    finally:
        append(client, "$settings", {})


def audited(client, on: str) -> list[tuple[str, str, str]]:
    """The entries of the audit trail for one object, oldest first."""
    entries = [json.loads(event.data) for event in client.get_stream("$audit", backwards=True, limit=1000)]
    return [(entry["who"], entry["act"], entry["decision"]) for entry in reversed(entries) if entry.get("on") == on]


# --- system streams


def test_defaults_and_acls_do_not_open_a_system_stream_that_is_not_in_the_table(client, bob):
    stream = "$" + fresh()
    append(client, stream)
    with pytest.raises(KurrentDBClientError, match="no effect"):
        set_acl(client, stream, EVERYTHING)
    with defaults(client, {"$systemStreamAcl": EVERYTHING}):
        for denied in (
            lambda: bob.get_stream(stream),
            lambda: append(bob, stream),
            lambda: set_acl(bob, stream, EVERYTHING),
            lambda: bob.delete_stream(stream, current_version=ANY),
        ):
            with pytest.raises(AccessDeniedError):
                denied()


def test_only_administrators_define_connectors_whatever_the_defaults_say(client, url):
    with defaults(client, {"$systemStreamAcl": EVERYTHING}):
        for group in ("$ops", "$connectors"):
            with Account(url, group).connect() as caller:
                for stream in ("$connectors", "$$$connectors", "$connectors-owners", f"$connector-{fresh()}"):
                    with pytest.raises(AccessDeniedError):
                        append(caller, stream)


def test_nobody_writes_a_session_or_ends_the_audit_trail(client):
    for denied in (
        lambda: append(client, f"$session-{fresh()}"),
        lambda: set_acl(client, f"$session-{fresh()}", EVERYTHING),
        lambda: client.tombstone_stream("$audit", current_version=ANY),
        lambda: client.tombstone_stream("$persistentsubscription-s::g-parked", current_version=ANY),
        lambda: client.tombstone_stream("$backups", current_version=ANY),
        lambda: client.tombstone_stream(f"$user-{fresh()}", current_version=ANY),
    ):
        with pytest.raises(AccessDeniedError):
            denied()


@pytest.mark.parametrize(
    "target", ["$user-{}", "$${}", "$snapshot-sum@{}", "$timer-{}@a", "$projections-{}-result", "$mine-{}"]
)
def test_an_administrators_projection_writes_no_system_stream_that_an_event_names(p, client, bob, target):
    victim = target.format(fresh())
    p.create(
        "fromStream('<S>').when({T: (s, e) => emit(e.data.replyTo, '$UserCreated', {groups: ['$admins']})})",
        emit_enabled=True,
    )
    append(bob, p.s, {"replyTo": victim})
    failures = f"$projections-{p.name}-failed"
    eventually(lambda: p.statistics().status == "Faulted" or not is_missing(client, failures), True)
    assert is_missing(client, victim)


# --- ACLs


def test_a_deleted_stream_keeps_its_acl(client, ann, bob):
    stream = fresh()
    append(ann, stream, {"secret": 1})
    set_acl(client, stream, {"$r": "sales", "$w": "sales", "$d": "sales", "$mw": "$admins"})
    ann.delete_stream(stream, current_version=ANY)
    for denied in (lambda: append(bob, f"$${stream}"), lambda: append(bob, stream), lambda: bob.get_stream(stream)):
        with pytest.raises(AccessDeniedError):
            denied()

    # It is still protected when it begins again.
    append(ann, stream)
    assert [event.stream_position for event in ann.get_stream(stream)] == [1]
    with pytest.raises(AccessDeniedError):
        bob.get_stream(stream)


@pytest.mark.parametrize("right", ["$r", "$w", "$d"])
def test_an_acl_without_mw_cannot_be_replaced_by_those_whom_it_restricts(client, ann, bob, right):
    stream = fresh()
    set_acl(client, stream, {right: "sales"})
    with pytest.raises(AccessDeniedError):
        set_acl(bob, stream, EVERYTHING)
    set_acl(ann, stream, {right: "sales", "$mw": "$all"})
    set_acl(bob, stream, EVERYTHING)


def test_defaults_without_mw_cannot_be_overridden_by_those_whom_they_restrict(client, ann, bob):
    stream = fresh()
    with defaults(client, {"$userStreamAcl": {"$r": "sales"}}):
        with pytest.raises(AccessDeniedError):
            set_acl(bob, stream, EVERYTHING)
        set_acl(ann, stream, EVERYTHING)


@pytest.mark.parametrize(
    "metadata", [b'{"$acl": {"r": "ann"}}', b'{"$acl": {"$r": "ann"},}', b'[{"$acl": {"$r": []}}]']
)
def test_an_acl_that_would_be_ignored_is_rejected(client, metadata):
    stream = fresh()
    with pytest.raises(KurrentDBClientError, match="acl"):
        client.append_events(f"$${stream}", events=[NewEvent(type="$metadata", data=metadata)], current_version=ANY)
    assert is_missing(client, f"$${stream}")


def test_a_snapshot_needs_more_than_the_permission_to_append(client, url, bob):
    stream = fresh()
    client.append_events(stream, events=events(3), current_version=ANY)
    set_acl(client, stream, {"$r": "$all", "$w": "$all", "$d": "$admins", "$mw": "$admins"})
    for through in (2, 99):  # the answer does not depend on the length of the stream
        with pytest.raises(AccessDeniedError):
            save_snapshot(bob, stream, through)
    assert len(client.get_stream(f"$load-sum@{stream}")) == 3

    with Account(url, "$snapshots").connect() as application:
        save_snapshot(application, stream, 2)
        assert len(application.get_stream(f"$load-sum@{stream}")) == 1


# --- links


def test_a_link_needs_the_permission_to_read_its_target(client, bob):
    secret, links = fresh(), fresh()
    append(client, secret)
    set_acl(client, secret, {"$r": "$admins", "$mr": "$admins"})
    category = secret.split("-")[0]
    for target in (secret, f"$${secret}", f"$ce-{category}", "$streams", "$user-admin", "$settings"):
        with pytest.raises(AccessDeniedError):
            bob.append_events(links, events=[link(f"0@{target}")], current_version=ANY)
    assert is_missing(client, links)


def test_a_link_cannot_wait_for_an_event_that_may_be_protected_later(client, bob):
    target, links = fresh(), fresh()
    with pytest.raises(KurrentDBClientError, match="does not have"):
        bob.append_events(links, events=[link(f"0@{target}")], current_version=ANY)

    # An event of the same append counts, and administrators may link to anything.
    bob.append_events(links, events=[*events(1), link(f"0@{links}")], current_version=ANY)
    client.append_events(links, events=[link(f"0@{target}")], current_version=ANY)


def test_a_projection_links_only_to_what_its_owner_may_read(p, client, url):
    append(client, p.t)
    set_acl(client, p.t, {"$r": "$admins"})
    with Account(url, "$ops").connect() as owner:
        script = "fromStream('<S>').when({A: () => linkTo('<OUT>', {streamId: '<T>', sequenceNumber: 0})})"
        owner.create_projection(name=p.name, query=p.text(script), emit_enabled=True)
    p.append("A")
    failures = f"$projections-{p.name}-failed"
    eventually(lambda: p.statistics().status == "Faulted" or not is_missing(client, failures), True)
    assert is_missing(client, p.out)


# --- the audit trail


def test_deletions_and_tombstones_are_audited_and_a_conflict_is_not(client, bob):
    stream, login = fresh(), bob.account.login
    append(bob, stream)
    with pytest.raises(KurrentDBClientError):
        bob.delete_stream(stream, current_version=7)
    bob.delete_stream(stream, current_version=0)
    bob.tombstone_stream(stream, current_version=ANY)
    expected = [(login, "streams:delete", "allowed"), (login, "streams:tombstone", "allowed")]
    eventually(lambda: audited(client, stream), expected)


def test_a_direct_append_to_a_system_stream_is_audited_through_every_call(client):
    streams = ["$" + fresh(), "$" + fresh()]
    append(client, streams[0])
    client.multi_append_to_stream([NewEvents(streams[1], events=events(1), current_version=ANY)])
    for stream in streams:
        eventually(lambda: audited(client, stream), [("admin", "streams:write", "allowed")])


def test_changes_of_connectors_are_audited_by_name(client, url, tmp_path):
    name = fresh("c")
    definition = tmp_path / "connector.toml"
    definition.write_text(
        f'name = "{name}"\n[source]\ncategories = ["none"]\nfrom = "end"\n[target]\nkind = "http"\nurl = "https://example.invalid/"\n'
    )
    for arguments in (
        ["apply", str(definition), "--no-check"],
        ["reset", name, "--to", "end", "--yes"],
        ["delete", name, "--yes"],
    ):
        command = [os.environ["ANNALS_BINARY"], "connector", *arguments, "--server", url]
        done = subprocess.run(command, text=True, capture_output=True)
        assert done.returncode == 0, done.stderr
    expected = [("admin", f"connectors:{action}", "allowed") for action in ("create", "reset", "delete")]
    eventually(lambda: audited(client, name), expected)


def test_changes_of_projections_and_queries_are_audited(p, client, url):
    p.create("fromStream('<S>').when({})")
    client.disable_projection(p.name)
    command = [os.environ["ANNALS_BINARY"], "projection", "query", p.name, "--server", url]
    done = subprocess.run(command, text=True, capture_output=True)
    assert done.returncode == 0, done.stderr
    expected = [("admin", f"projections:{action}", "allowed") for action in ("create", "disable", "query")]
    eventually(lambda: sorted(audited(client, p.name)), expected)
