"""Tests of selects and erasures."""

import json
from datetime import UTC, datetime
from uuid import uuid4

import grpc
import pytest
from annals_client import Annals, IncompleteHistoryError, RequestError, Where
from kurrentdbclient import NewRecord

SCRIPT = """
options({ columns: { text: "text", whole: "bigint", real: "double", flag: "boolean", at: "timestamptz" } });
fromCategory("%s").foreachStream().when({ Set: (state, event) => event.data });
"""
STATES = [
    {"text": "ada", "whole": 1, "real": 0.5, "flag": False, "at": "2026-01-31T10:15:00.000001Z"},
    {"text": "adele", "whole": 2, "real": 2, "flag": True},
    {"text": "bob", "whole": 3},
]
AT = datetime(2026, 1, 31, 10, 15, 0, 1, UTC)


def append_states(annals: Annals, name: str) -> None:
    annals.append([NewRecord(f"{name}-{state['text']}", "Set", json.dumps(state).encode()) for state in STATES])


@pytest.fixture(scope="module")
def people(annals: Annals) -> str:
    annals.official.create_projection(name="people", query=SCRIPT % "people")
    append_states(annals, "people")
    return "people"


@pytest.mark.parametrize(
    ("where", "expected"),
    [
        (("text", "=", "ada"), [1]),
        (("text", "!=", "ada"), [2, 3]),
        (("text", "prefix", "ad"), [1, 2]),
        (("whole", "<", 2), [1]),
        (("whole", "<=", 2), [1, 2]),
        (("whole", "in", [1, 3]), [1, 3]),
        (("whole", "in", []), []),
        (("real", ">", 0.5), [2]),
        (("real", ">=", 2), [2]),
        (("flag", "=", False), [1]),
        (("at", "=", AT), [1]),
        (("real", "is", None), [3]),
        (("real", "is not", None), [1, 2]),
        (("partition", "=", "people-bob"), [3]),
    ],
)
def test_each_operator_and_type(annals: Annals, people: str, where: Where, expected: list[int]) -> None:
    rows = annals.select(people, where=[where], order_by=["whole"], limit=10).rows
    assert [row.columns["whole"] for row in rows] == expected
    assert annals.count(people, where=[where]) == len(expected)


def test_pages_have_typed_columns_and_states(annals: Annals, people: str) -> None:
    first = annals.select(people, order_by=["-whole"], limit=2)
    assert first.rows[0].columns == {"text": "bob", "whole": 3, "real": None, "flag": None, "at": None}
    assert (first.running, first.failed_partitions) == (True, 0)
    second = annals.select(people, order_by=["-whole"], limit=2, after=first.next)
    [row] = second.rows
    assert (row.partition, row.state, row.columns, second.next) == (
        "people-ada",
        STATES[0],
        {**STATES[0], "at": AT},
        None,
    )


@pytest.mark.parametrize(
    "where",
    [("text", "in", "ada"), ("text", "=", None), ("text", "is", "a"), ("text", "==", "a"), ("text", "=", ["a"])],
)
def test_a_condition_that_would_mean_something_else_is_rejected(annals: Annals, people: str, where: Where) -> None:
    with pytest.raises((TypeError, ValueError)):
        annals.select(people, where=[where])


def test_a_stopped_projection_is_read_only_on_request(annals: Annals, name: str) -> None:
    annals.official.create_projection(name=name, query=SCRIPT % name)
    annals.official.disable_projection(name)
    append_states(annals, name)
    with pytest.raises(RequestError) as rejection:
        annals.select(name)
    assert rejection.value.status == grpc.StatusCode.FAILED_PRECONDITION
    assert not annals.select(name, min_position=0).running


def test_erased_events_are_not_missing_from_a_new_projection(annals: Annals, name: str) -> None:
    append_states(annals, name)
    erasure_id = uuid4()
    erasure = annals.erase(f"{name}-bob", reason="test", erasure_id=erasure_id)
    assert annals.erase(f"{name}-bob", reason="test", erasure_id=erasure_id).position == erasure.position
    assert "events" in [copy.kind for copy in annals.erasure(erasure_id).copies]
    confirmed = annals.confirm_erasure(erasure_id, "backup", reason="test")
    assert confirmed.state == "done" or confirmed.completed_at is None
    assert "events" in [copy.key for copy in confirmed.copies]

    annals.official.create_projection(name=name, query=SCRIPT % name)
    selection = annals.select(name)
    assert (len(selection.rows), selection.first_missing) == (2, None)


def test_states_that_lack_events_are_read_only_on_request(annals: Annals, name: str) -> None:
    append_states(annals, name)
    annals.official.set_stream_metadata(f"{name}-bob", metadata={"$tb": 1})

    annals.official.create_projection(name=name, query=SCRIPT % name)
    with pytest.raises(IncompleteHistoryError):
        annals.count(name)
    selection = annals.select(name, allow_incomplete=True)
    assert len(selection.rows) == 2
    assert selection.first_missing is not None
