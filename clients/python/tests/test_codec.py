"""Tests of encoding and upcasting. They need no server."""

from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, ClassVar
from uuid import uuid4

import pytest
from annals_client import Codec, CodecError, Query, QueryItem, TaggedRecord, Upcast, tags_of
from kurrentdbclient import RecordedEvent
from pydantic import BaseModel, Field
from support import Booked


@dataclass(frozen=True)
class Paid:
    event_type: ClassVar[str] = "payment.v2"
    amount: Decimal
    at: datetime
    rate: float | None = None


class Noted(BaseModel):
    text: str = "default"
    hidden: int = Field(default=0, exclude=True)


def recorded(event_type: str, data: bytes, metadata: bytes = b"") -> RecordedEvent:
    return RecordedEvent(event_type, data, metadata, "application/json", uuid4(), "s-1", 0, 1, 1)


PAID = Paid(Decimal("0.10"), datetime(2026, 1, 31, tzinfo=UTC))
CODEC = Codec[Any](Paid, Noted, Booked)


def test_dataclasses_and_models_are_plain_json() -> None:
    assert CODEC.encode(PAID) == ("payment.v2", b'{"amount":"0.10","at":"2026-01-31T00:00:00Z","rate":null}')
    for event in (PAID, Noted()):
        assert CODEC.decode(recorded(*CODEC.encode(event))) == event


@pytest.mark.parametrize(
    "event",
    [Paid(PAID.amount, PAID.at, float("nan")), Noted(hidden=1), Booked("5"), 5],  # type: ignore[arg-type]
)
def test_an_event_that_would_not_be_read_back_is_rejected(event: object) -> None:
    with pytest.raises(CodecError):
        CODEC.encode(event)


@pytest.mark.parametrize(
    "event", [recorded("Other", b"{}"), recorded("Booked", b'{"amount":"5"}'), recorded("Booked", b"\xff")]
)
def test_an_unknown_type_or_an_unexpected_body_is_an_error(event: RecordedEvent) -> None:
    with pytest.raises(CodecError):
        CODEC.decode(event)


def test_upcasts_are_chained_and_widen_queries() -> None:
    second = Upcast("V2", "Booked", lambda old: {"amount": old["euros"] * 100})
    first = Upcast("V1", "V2", lambda old: {"euros": old["sum"]})
    codec = Codec(Booked, upcasts=[second, first])
    assert codec.decode(recorded("V1", b'{"sum":2}')) == Booked(200)
    with pytest.raises(CodecError):
        codec.decode(recorded("V1", b"{}"))

    widened = codec.resolve(Query(QueryItem(types=[Booked])))
    assert widened == Query(QueryItem(types=["Booked", "V2", "V1"]))


@pytest.mark.parametrize(
    "steps", [[("A", "B"), ("B", "A")], [("A", "B")], [("A", "Booked"), ("A", "Booked")], [("Booked", "A")]]
)
def test_upcasts_must_lead_to_a_class_in_one_way(steps: list[tuple[str, str]]) -> None:
    with pytest.raises(ValueError):
        Codec(Booked, upcasts=[Upcast(old, new, dict) for old, new in steps])


def test_a_string_is_not_taken_for_a_list_of_tags() -> None:
    with pytest.raises(TypeError):
        QueryItem(tags="course:c1")
    with pytest.raises(TypeError):
        TaggedRecord("s-1", "T", b"{}", tags="course:c1")


@pytest.mark.parametrize("metadata", [b"", b"\xff", b"[]", b'{"$tags":"a"}'])
def test_other_metadata_has_no_tags(metadata: bytes) -> None:
    assert tags_of(recorded("T", b"{}", metadata)) == ()


@pytest.mark.parametrize(
    "other", [b"[" * 5000 + b"]" * 5000, b"9" * 5000, b'"\\\\\\"' + b"[" * 5000 + b'"'], ids=["deep", "long", "string"]
)
def test_another_key_does_not_hide_the_tags(other: bytes) -> None:
    metadata = b'{"before":%s,"$tags":["a"],"after":%s}' % (other, other)
    assert tags_of(recorded("T", b"{}", metadata)) == ("a",)


def test_an_upcast_gets_at_most_256_levels() -> None:
    codec = Codec(Booked, upcasts=[Upcast("V1", "Booked", lambda old: {"amount": len(old)})])
    assert codec.decode(recorded("V1", b"[" * 256 + b"]" * 255 + b",[]]")) == Booked(2)
    with pytest.raises(CodecError, match="256 levels"):
        codec.decode(recorded("V1", b"[" * 257 + b"]" * 257))


@dataclass(frozen=True)
class Lent:
    until: list[datetime]


def test_a_time_without_a_zone_is_rejected() -> None:
    codec = Codec(Lent)
    codec.encode(Lent([datetime.now(UTC)]))
    with pytest.raises(CodecError, match="no zone"):
        codec.encode(Lent([datetime.now()]))


def test_an_upcast_within_a_type_must_leave_new_events_unchanged() -> None:
    # It cannot tell the versions apart, so it would multiply a new amount on every load.
    codec = Codec(Booked, upcasts=[Upcast("Booked", "Booked", lambda body: {"amount": body["amount"] * 100})])
    with pytest.raises(CodecError, match="current version"):
        codec.encode(Booked(1))
