"""Calls `evolve` and `decide` of an application, and reports the mistakes that Python would let pass or obscure."""

import inspect
from collections.abc import Callable
from copy import deepcopy

from .deciders import Decider, QueryDecider
from .timers import TimerChange


def evolve[S, C, E](decider: Decider[S, C, E] | QueryDecider[S, C, E], state: S, event: E) -> S:
    """Returns the state after an event. Raises `TypeError` if `evolve` returns no state."""
    evolved = _call(f"evolve of {decider.name}", lambda: decider.evolve(state, event))
    if evolved is None and decider.initial() is not None:
        raise TypeError(f"evolve of {decider.name} returned None for {type(event).__name__}: it must return the state")
    return evolved


def decide[S, C, E](
    decider: Decider[S, C, E] | QueryDecider[S, C, E], state: S, command: C
) -> tuple[tuple[E, ...], list[TimerChange[E]]]:
    """Returns copies of the events of a command and of its changes of timers, which share no objects with the state."""
    decision = _call(f"decide of {decider.name}", lambda: decider.decide(state, command))
    if decision is None:
        raise TypeError(f"decide of {decider.name} returned None: it must return a list, which may be empty")

    events: list[E] = []
    timers: list[TimerChange[E]] = []
    for part in deepcopy(tuple(decision)):
        if isinstance(part, TimerChange):
            timers.append(part)
        else:
            events.append(part)
    if timers and isinstance(decider, QueryDecider):
        raise TypeError(f"{decider.name} has a query, so it cannot have timers")
    # Only an event makes a command idempotent, and lets it conflict with a concurrent one.
    if timers and not events:
        raise ValueError(f"a decision of {decider.name} that sets or cancels a timer must also have an event")
    return tuple(events), timers


def _call[T](what: str, function: Callable[[], T]) -> T:
    try:
        result = function()
    except StopIteration as error:
        # It cannot be passed on. A coroutine cannot raise it, and from the blocking client it would silently end a
        # loop over `map`, or make `asyncio.to_thread` wait forever.
        raise RuntimeError(f"{what} raised StopIteration, for example in next() without a default") from error
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError(f"{what} must not be async")
    return result
