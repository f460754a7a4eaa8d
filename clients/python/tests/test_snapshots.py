"""Tests of snapshots."""

import json
from dataclasses import replace
from uuid import NAMESPACE_URL, uuid5

import pytest
from annals_client import Annals, IncompleteHistoryError, Snapshots
from annals_client.testing import TemporaryServer
from kurrentdbclient import NewRecord
from support import Account, account, redact

cached = replace(account, snapshots=Snapshots(Account, version=1, every=2))
lenient = replace(cached, allow_incomplete=True)


def book_four(annals: Annals, name: str) -> list[int]:
    """The fourth command saves a snapshot of the first three. Returns the positions."""
    return [annals.execute(cached, name, 10**number, command_id=f"c{number}").position for number in range(4)]


def test_a_load_starts_at_the_snapshot_which_remembers_commands(annals: Annals, name: str) -> None:
    positions = book_four(annals, name)
    loaded = annals.load(cached, name)
    assert (loaded.state, loaded.revision, loaded.replayed) == (Account(1111), 3, 1)
    again = annals.execute(cached, name, 1, command_id="c0")
    assert (again.duplicate, again.position) == (True, positions[0])

    assert annals.load(cached, name, as_of=positions[1]).state == Account(11)
    assert annals.load(replace(account, snapshots=Snapshots(Account, version=2)), name).replayed == 4


def test_the_format_is_that_of_the_rust_toolkit(annals: Annals, name: str) -> None:
    positions = book_four(annals, name)
    [snapshot] = annals.read(f"$snapshot-account.v1@account-{name}").events
    ids = [str(uuid5(uuid5(NAMESPACE_URL, f"c{number}"), f"account-{name}")) for number in range(3)]
    commands = [[ids[number], {"revision": number, "position": positions[number]}] for number in range(3)]
    assert json.loads(snapshot.data) == {"state": {"balance": 111}, "position": positions[2], "commands": commands}
    assert (snapshot.type, json.loads(snapshot.metadata)) == ("account.v1", {"$through": 2})


@pytest.mark.parametrize(
    "body",
    [
        b"not JSON",
        b"[]",
        b'{"balance":5}',
        b'{"state":{"total":1111},"position":1,"commands":[]}',
        b'{"state":{"balance":5},"position":"1","commands":[]}',
        b'{"state":{"balance":5},"position":1,"commands":[[1,{"revision":0,"position":1}]]}',
        b'{"state":{"balance":5},"position":1,"commands":[],"incomplete":[]}',
        pytest.param(b"[" * 5000 + b"]" * 5000, id="deep"),
    ],
)
def test_a_snapshot_of_another_format_is_ignored(annals: Annals, name: str, body: bytes) -> None:
    book_four(annals, name)
    annals.append([NewRecord(f"$snapshot-account.v1@account-{name}", "account.v1", body, b'{"$through":3}')])
    loaded = annals.load(cached, name)
    assert (loaded.state, loaded.replayed) == (Account(1111), 4)


def test_a_snapshot_completes_a_truncated_history(annals: Annals, name: str) -> None:
    book_four(annals, name)
    annals.official.set_stream_metadata(f"account-{name}", metadata={"$tb": 2})
    assert annals.load(cached, name).state == Account(1111)
    with pytest.raises(IncompleteHistoryError):
        annals.load(account, name)


def test_a_snapshot_does_not_hide_that_it_lacks_events(annals: Annals, name: str) -> None:
    for _ in range(4):
        annals.execute(account, name, 1)
    annals.official.set_stream_metadata(f"account-{name}", metadata={"$tb": 1})
    annals.execute(lenient, name, 1)
    assert annals.load(lenient, name).replayed == 1
    with pytest.raises(IncompleteHistoryError):
        annals.load(cached, name)


def test_commands_succeed_while_a_redaction_blocks_snapshots(
    annals: Annals, annals_server: TemporaryServer, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    book_four(annals, name)
    redact(annals_server, f"account-{name}", 0)
    with caplog.at_level("DEBUG", logger="annals_client"):
        assert annals.execute(cached, name, 5).state == Account(1115)
    assert [record.levelname for record in caplog.records] == ["DEBUG"]
