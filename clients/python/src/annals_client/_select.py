"""The operations that select and count the states of a projection."""

from collections.abc import Iterable
from datetime import datetime, timedelta
from typing import Any

from . import _json
from ._calls import EPOCH, Call, Operation, consistency, microseconds, send
from ._proto import projections_pb2 as pb
from .errors import AnnalsError, IncompleteHistoryError
from .events import as_tuple
from .states import Row, Selection, Value, Where

_OPERATORS = {
    "=": pb.Condition.EQUAL,
    "!=": pb.Condition.NOT_EQUAL,
    "<": pb.Condition.LESS,
    "<=": pb.Condition.LESS_OR_EQUAL,
    ">": pb.Condition.GREATER,
    ">=": pb.Condition.GREATER_OR_EQUAL,
    "in": pb.Condition.IN,
    "prefix": pb.Condition.PREFIX,
    "is": pb.Condition.IS_NULL,
    "is not": pb.Condition.IS_NOT_NULL,
}


def select(
    projection: str,
    *,
    where: Iterable[Where],
    order_by: Iterable[str],
    limit: int | None,
    after: bytes | None,
    min_position: int | None,
    allow_incomplete: bool,
) -> Operation[Selection]:
    request = pb.SelectRequest(name=projection, limit=limit, after=after, all_columns=True, with_state=True)
    for column in as_tuple(order_by, "order_by"):
        request.order.add(column=column.removeprefix("-"), descending=column.startswith("-"))
    replies = yield from _send_select(request, where, min_position, allow_incomplete)

    first = replies[0]
    names = [column.name for column in first.columns]
    rows = []
    for reply in replies:
        for row in reply.rows:
            columns = dict(zip(names, map(_from_message, row.values), strict=True))
            rows.append(Row(row.partition, columns, _state(row.partition, row.state)))
    return Selection(
        rows=tuple(rows),
        as_of=first.as_of,
        next=replies[-1].next or None,
        running=first.running,
        failed_partitions=first.failed_partitions,
        first_missing=first.first_missing or None,
    )


def count(
    projection: str, *, where: Iterable[Where], min_position: int | None, allow_incomplete: bool
) -> Operation[int]:
    request = pb.SelectRequest(name=projection, count_only=True)
    replies = yield from _send_select(request, where, min_position, allow_incomplete)
    return replies[-1].count


def _state(partition: str, content: bytes) -> Any:
    try:
        return _json.parse(content)
    except ValueError as error:
        raise AnnalsError(f"cannot decode the state of {partition}: {error}") from error


def _send_select(
    request: pb.SelectRequest, where: Iterable[Where], min_position: int | None, allow_incomplete: bool
) -> Operation[list[pb.SelectReply]]:
    request.conditions.extend(_condition(condition) for condition in where)
    reply = yield from send(Call("/annals.v1.Projections/Select", request, pb.SelectReply, consistency(min_position)))
    first_missing = reply.messages[0].first_missing
    if first_missing and not allow_incomplete:
        raise IncompleteHistoryError(
            f"the states of {request.name} lack the event at position {first_missing}; "
            "pass allow_incomplete=True to use them anyway"
        )
    return reply.messages


def _condition(where: Where) -> pb.Condition:
    column, operator, operand = where
    if operator not in _OPERATORS:
        raise ValueError(f"unknown operator {operator!r} for the column {column}")
    if (operand is None) != (operator in ("is", "is not")):
        raise ValueError(f'compare the column {column} with None by "is" or "is not", and with values by the others')

    operands: Iterable[object]
    if operand is None:
        operands = []
    elif operator != "in":
        operands = [operand]
    elif isinstance(operand, Iterable):
        operands = as_tuple(operand, 'the operand of "in"')
    else:
        raise TypeError(f'the operand of "in" must be a list, not {operand!r}')
    return pb.Condition(column=column, operator=_OPERATORS[operator], values=map(_to_message, operands))


def _to_message(value: object) -> pb.Value:
    if isinstance(value, bool):
        return pb.Value(boolean=value)
    if isinstance(value, int):
        # The server parses a literal as the type of the column, so an integer also works for a `double`.
        return pb.Value(literal=str(int(value)))
    if isinstance(value, float):
        return pb.Value(double=value)
    if isinstance(value, str):
        return pb.Value(text=value)
    if isinstance(value, datetime):
        return pb.Value(timestamptz=microseconds(value))
    raise TypeError(f"a column cannot be compared with {value!r}")


def _from_message(message: pb.Value) -> Value | None:
    kind = message.WhichOneof("kind")
    if kind is None:
        return None
    if kind == "timestamptz":
        return EPOCH + timedelta(microseconds=message.timestamptz)
    value: Value = getattr(message, kind)
    return value
