"""The report of an erasure. docs/guides/personal-data.md explains its rows."""

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Literal
from uuid import UUID

from ._calls import EPOCH
from ._proto import erasure_pb2

CopyState = Literal["done", "pending", "manual"]

_STATES: dict[int, CopyState] = {
    erasure_pb2.ErasureCopy.DONE: "done",
    erasure_pb2.ErasureCopy.PENDING: "pending",
}


@dataclass(frozen=True)
class ErasureCopy:
    """One copy of the erased content, such as the states of a projection or a backup."""

    kind: str
    name: str
    state: CopyState
    """The cluster will remove a pending copy. For a manual one, `detail` says what you have to do."""
    detail: str
    key: str
    """The name of the row for `confirm_erasure`. It is empty if only an administrator may see the row."""
    shared: bool
    """True if a confirmation also closes the row in the reports of other erasures."""


@dataclass(frozen=True)
class ErasureKept:
    """The values that an erasure does not remove, and that may be personal data."""

    entries: tuple[tuple[str, str], ...]
    """Pairs of a kind, such as "stream-name", "tag" or "stream-metadata", and a value."""
    truncated: bool
    """True if further values may be kept, or if a value is shortened."""


@dataclass(frozen=True)
class Erasure:
    """An erasure. Its events are already gone from their streams, and a job removes their copies."""

    id: UUID
    position: int
    """The position of the request in the log."""
    copies: tuple[ErasureCopy, ...]
    """The copies inside the cluster, in backups and in the external systems of connectors."""
    job_finished: bool
    """False while the job may still redact further events."""
    kept: ErasureKept | None
    """None while the job runs."""
    state: CopyState
    """Pending while the job runs or any copy is pending, otherwise manual if any copy is, and otherwise done."""
    completed_at: datetime | None
    """When the cluster recorded that the report is done. None in the other states."""
    filtered: bool
    """True unless the caller is an administrator. The report then names only what the caller may read."""


def from_message(message: erasure_pb2.Erasure) -> Erasure:
    """Converts a report. A state that a later release adds counts as manual, never as done."""
    copies = [
        ErasureCopy(copy.kind, copy.name, _STATES.get(copy.state, "manual"), copy.detail, copy.key, copy.shared)
        for copy in message.copies
    ]
    kept = None
    if message.HasField("kept"):
        kept = ErasureKept(tuple((entry.kind, entry.value) for entry in message.kept.entries), message.kept.truncated)
    state = _STATES.get(message.state, "manual")
    completed_at = EPOCH + timedelta(microseconds=message.completed_at // 10) if message.completed_at else None
    return Erasure(
        id=UUID(message.id),
        position=message.position,
        copies=tuple(copies),
        job_finished=message.job_finished,
        kept=kept,
        state=state,
        completed_at=completed_at,
        filtered=message.filtered,
    )
