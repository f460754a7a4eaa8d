"""The arguments and results of a select, which filters and sorts the states of a projection by their columns."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

Value = str | int | float | bool | datetime
"""The value of a column. A `datetime` must have a time zone."""

Where = (
    tuple[str, Literal["=", "!=", "<", "<=", ">", ">=", "prefix"], Value]
    | tuple[str, Literal["in"], Sequence[Value]]
    | tuple[str, Literal["is", "is not"], None]
)
"""A condition on a column or on `partition`, such as `("total", ">=", 30)` or `("total", "is", None)`."""


@dataclass(frozen=True)
class Row:
    """One state of a projection."""

    partition: str
    columns: Mapping[str, Value | None]
    """All declared columns, by name."""
    state: Any
    """The decoded JSON."""


@dataclass(frozen=True)
class Selection:
    """The result of a select. All rows are from one snapshot."""

    rows: tuple[Row, ...]
    as_of: int
    """The states include everything up to this position, except in failed partitions."""
    next: bytes | None
    """Pass this as `after` to get the next page. None if no other row matches."""
    running: bool
    """False if the projection is stopped, faulted, completed, suspended, cancelled or paused."""
    failed_partitions: int
    """The number of partitions that are stalled at an event on which the script failed."""
    first_missing: int | None
    """The position of the first event that the states lack. That requires `allow_incomplete`."""
