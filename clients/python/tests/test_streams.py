"""Tests of commands by stream."""

import json
from dataclasses import replace
from datetime import datetime
from uuid import UUID

import pytest
from annals_client import Annals, BusyError, CodecError, IncompleteHistoryError, Snapshots, StaleError, _commands
from annals_client.testing import TemporaryServer
from kurrentdbclient import NewRecord, StreamState
from support import Account, Booked, Overdrawn, account, interrupted, redact


def test_a_command_appends_its_events_or_is_rejected(annals: Annals, name: str) -> None:
    done = annals.execute(account, name, 10, metadata={"$correlationId": name})
    assert (done.state, done.events, done.revision, done.duplicate) == (Account(10), (Booked(10),), 0, False)
    with pytest.raises(Overdrawn):
        annals.execute(account, name, -11)
    nothing = annals.execute(account, name, 0)
    assert (nothing.events, nothing.revision) == ((), 0)

    [stored] = annals.official.get_stream(f"account-{name}")
    assert (stored.type, stored.data, stored.commit_position) == ("Booked", b'{"amount":10}', done.position)
    assert json.loads(stored.metadata) == {"$correlationId": name}


def test_a_command_is_decided_again_after_a_conflict(annals: Annals, name: str) -> None:
    annals.execute(account, name, 10)
    slow = replace(account, decide=interrupted(lambda: annals.execute(account, name, -4)))
    assert annals.execute(slow, name, -4).state == Account(2)


def test_endless_conflicts_end_with_an_error(annals: Annals, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_commands, "ATTEMPTS_MAX", 3)
    slow = replace(account, decide=interrupted(lambda: annals.execute(account, name, 1), times=3))
    with pytest.raises(BusyError):
        annals.execute(slow, name, 100)
    assert annals.load(account, name).state == Account(3)


def test_a_duplicate_gets_the_first_position_and_is_not_decided(annals: Annals, name: str) -> None:
    annals.execute(account, name, 10)
    first = annals.execute(account, name, -10, command_id="withdrawal")
    annals.execute(account, name, 1)
    again = annals.execute(account, name, -10, command_id="withdrawal")
    assert (again.duplicate, again.position, again.revision, again.state) == (True, first.position, 1, Account(1))


def test_a_concurrent_duplicate_returns_what_was_really_stored(annals: Annals, name: str) -> None:
    slow = replace(account, decide=interrupted(lambda: annals.execute(account, name, 1, command_id="same")))
    done = annals.execute(slow, name, 2, command_id="same")
    assert (done.duplicate, done.events, done.state) == (True, (), Account(1))


def test_event_ids_are_derived_as_in_the_rust_toolkit(annals: Annals) -> None:
    command_id = "6ba7b810-9dad-11d1-80b4-00c04fd430c8"
    annals.execute(account, "golden", 1, command_id=UUID(command_id))
    [stored] = annals.read("account-golden").events
    assert stored.id == UUID("fd20c26d-af98-5abe-904e-6fba16d9c672")
    assert annals.execute(account, "golden", 1, command_id=command_id.upper()).duplicate


def test_if_revision_is_checked_again_after_a_conflict(annals: Annals, name: str) -> None:
    annals.execute(account, name, 1)
    annals.execute(account, name, 1, if_revision=0)
    slow = replace(account, decide=interrupted(lambda: annals.execute(account, name, 1)))
    with pytest.raises(StaleError):
        annals.execute(slow, name, 1, if_revision=1)


def test_a_stream_with_only_metadata_is_complete(annals: Annals, name: str) -> None:
    annals.official.set_stream_metadata(f"account-{name}", metadata={"owner": "team"})
    assert annals.execute(account, name, 1).revision == 0


def test_an_unknown_event_stops_every_command(annals: Annals, name: str) -> None:
    annals.append([NewRecord(f"account-{name}", "Frozen", b"{}")])
    with pytest.raises(CodecError):
        annals.execute(account, name, 1)


def test_an_event_that_cannot_be_applied_is_not_appended(annals: Annals, name: str) -> None:
    broken = replace(account, evolve=lambda state, event: Account(event.amount // state.balance))
    with pytest.raises(ZeroDivisionError):
        annals.execute(broken, name, 1)
    assert annals.load(account, name).revision is None


def test_an_entity_is_loaded_as_of_a_position_or_time(annals: Annals, name: str) -> None:
    first = annals.execute(account, name, 1)
    annals.execute(account, name, 2)
    recorded_at = annals.read(f"account-{name}", limit=1).events[0].recorded_at
    for as_of in (first.position, recorded_at):
        loaded = annals.load(account, name, as_of=as_of)
        assert (loaded.state, loaded.revision) == (Account(1), 0)
    assert annals.load(account, name, as_of=first.position - 1).revision is None
    with pytest.raises(ValueError):
        annals.load(account, name, as_of=datetime(2026, 1, 31))


@pytest.mark.parametrize(("revision", "balance"), [(0, 110), (1, 101), (2, 11), (None, 0)])
def test_erased_events_are_skipped_and_are_not_missing(
    annals: Annals, annals_server: TemporaryServer, name: str, revision: int | None, balance: int
) -> None:
    stream = f"account-{name}"
    for amount in (1, 10, 100):
        annals.execute(account, name, amount)
    if revision is None:
        annals.erase(stream, reason="test")
    else:
        redact(annals_server, stream, revision)
        assert annals.official.get_stream(stream)[revision].type == "$erased"

    done = annals.execute(account, name, 1000)
    assert (done.state, done.revision) == (Account(balance + 1000), 3)
    for decider in (account, replace(account, snapshots=Snapshots(Account, version=1))):
        loaded = annals.load(decider, name)
        assert (loaded.state, loaded.incomplete) == (done.state, False)

    annals.official.set_stream_metadata(stream, metadata={"$tb": 4})
    with pytest.raises(IncompleteHistoryError):
        annals.load(account, name)


@pytest.mark.parametrize(
    ("loss", "balance"),
    [("truncation", 110), ("max count", 100), ("deletion", 0)],
)
def test_a_history_with_missing_events_is_used_only_on_request(
    annals: Annals, name: str, loss: str, balance: int
) -> None:
    stream = f"account-{name}"
    for amount in (1, 10, 100):
        annals.execute(account, name, amount)
    match loss:
        case "truncation":
            annals.official.set_stream_metadata(stream, metadata={"$tb": 1})
        case "max count":
            annals.official.set_stream_metadata(stream, metadata={"$maxCount": 1})
        case "deletion":
            annals.official.delete_stream(stream, current_version=StreamState.ANY)

    with pytest.raises(IncompleteHistoryError):
        annals.execute(account, name, 1000)
    with pytest.raises(IncompleteHistoryError):
        annals.load(replace(account, snapshots=Snapshots(Account, version=1)), name)
    lenient = replace(account, allow_incomplete=True)
    done = annals.execute(lenient, name, 1000)
    assert (done.state, done.revision) == (Account(balance + 1000), 3)
    assert annals.load(lenient, name).incomplete
