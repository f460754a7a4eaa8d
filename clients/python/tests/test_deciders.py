"""Tests of what both kinds of deciders guarantee."""

from dataclasses import dataclass, replace
from typing import Any

import pytest
from annals_client import Annals, Codec, Decider, Query, QueryDecider, QueryItem, Snapshots
from kurrentdbclient import NewRecord
from support import Account, account, tagged_account


@dataclass(frozen=True)
class Noted:
    earlier: list[int]


def test_events_are_stored_as_decided_although_they_refer_to_the_state(annals: Annals, name: str) -> None:
    def evolve(lengths: list[int], event: Noted) -> list[int]:
        lengths.append(len(event.earlier))
        return lengths

    rules: dict[str, Any] = {
        "name": name,
        "codec": Codec(Noted),
        "initial": list,
        "evolve": evolve,
        "decide": lambda lengths, _command: [Noted(lengths), Noted(lengths)],
    }
    query = Query(QueryItem(tags=[name]))
    by_stream = Decider[list[int], None, Noted](**rules)
    by_query = QueryDecider[list[int], None, Noted](query=lambda _command: query, tags=lambda _event: [name], **rules)
    results = {f"{name}-1": annals.execute(by_stream, "1", None), name: annals.execute_by_query(by_query, None)}
    for stream, done in results.items():
        assert [event.data for event in annals.read(stream).events] == [b'{"earlier":[]}'] * 2
        assert (done.events, done.state) == ((Noted([]), Noted([])), [0, 0])


def test_a_command_does_not_inherit_tags_through_its_metadata(annals: Annals, name: str) -> None:
    with pytest.raises(ValueError):
        annals.execute(account, name, 1, metadata={"$tags": [name]})
    with pytest.raises(ValueError):
        annals.execute_by_query(tagged_account(name), 1, metadata={"$tags": [name]})
    assert annals.read(Query(QueryItem(tags=[name]))).events == ()


def test_a_decider_with_another_separator_uses_existing_streams(annals: Annals, name: str) -> None:
    entity_id = f"ACC-{name}"
    annals.append([NewRecord(f"bank-account:{entity_id}", "Booked", b'{"amount":5}')])
    existing = replace(account, name="bank-account", separator=":", snapshots=Snapshots(Account, version=1, every=0))
    annals.execute(existing, entity_id, -2)
    loaded = annals.load(existing, entity_id)
    assert (loaded.state, loaded.replayed) == (Account(3), 1)


@pytest.mark.parametrize(("category", "separator"), [("a", ""), ("a", "x"), ("a:b", ":"), ("a-b", "-")])
def test_a_name_and_a_separator_must_form_a_category(category: str, separator: str) -> None:
    with pytest.raises(ValueError):
        replace(account, name=category, separator=separator)


@pytest.mark.parametrize("missing", ["", None])
def test_an_entity_needs_an_id(annals: Annals, missing: Any) -> None:
    with pytest.raises(ValueError):
        annals.execute(account, missing, 1)
