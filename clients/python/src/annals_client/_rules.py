"""Calls `evolve` and `decide` of an application, and reports the mistakes that Python would let pass or obscure."""

import inspect
import re
import unicodedata
from collections.abc import Callable, Iterable, Sequence
from copy import deepcopy
from itertools import accumulate, product
from typing import TypeVar

from .deciders import Decider, QueryDecider
from .events import Query
from .timers import TimerChange

S = TypeVar("S")
C = TypeVar("C")
E = TypeVar("E")
T = TypeVar("T")


def evolve(decider: Decider[S, C, E] | QueryDecider[S, C, E], state: S, event: E) -> S:
    """Returns the state after an event. Raises `TypeError` if `evolve` returns no state."""
    evolved = _call(f"evolve of {decider.name}", lambda: decider.evolve(state, event))
    if evolved is None and decider.initial() is not None:
        raise TypeError(f"evolve of {decider.name} returned None for {type(event).__name__}: it must return the state")
    return evolved


def decide(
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


def check_tags(name: str, query: Query, events: Sequence[tuple[str, Sequence[str]]]) -> None:
    """Raises `ValueError` if the query of a command would overlook its new events, given as types and tags.

    An item that accepts the type of a new event must match one. Items that differ only in the values of their tags
    count together, because a command may choose among several seats. So that those hide no typo, an item must not
    have a tag that is spelled almost like one of such an event, or whose value a type that the item lists has only
    under a key that the query does not know.
    """
    matched = {_keys(item.tags) for item in query.items if any(item.matches(*event) for event in events)}
    for item in query.items:
        if item.read_only:
            continue
        for event_type, tags in events:
            if item.types and event_type not in item.types:
                continue
            alternatives = [other for other in query.items if _keys(other.tags) == _keys(item.tags)]
            found_by = {tag for other in alternatives if other.matches(event_type, tags) for tag in other.tags}
            has_typo = _are_almost_alike(set(item.tags) - set(tags), set(tags) - found_by)
            same_type = [tags for other_type, tags in events if other_type == event_type]
            has_other_key = event_type in item.types and _has_other_key(query, item.tags, same_type)
            if has_typo or has_other_key or _keys(item.tags) not in matched:
                raise ValueError(
                    f"the query of {name} looks for {event_type} with the tags {list(item.tags)}, but the new event "
                    f"has {list(tags)}; spell them alike, query the event's tag too, or pass read_only=True if the "
                    "command only reads that item"
                )


def _has_other_key(query: Query, wanted: Iterable[str], events: Sequence[Sequence[str]]) -> bool:
    """True if none of these events has the key of a wanted tag, but one has its value under a key that no item has."""
    written = [tag for tags in events for tag in tags]
    queried_keys = _keys(tag for item in query.items for tag in item.tags)
    parts = [tag.partition(":") for tag in written]
    unqueried_values = {value for key, _, value in parts if value and key not in queried_keys}
    wanted_parts = [tag.partition(":") for tag in wanted]
    return any(key not in _keys(written) and value in unqueried_values for key, _, value in wanted_parts)


def _keys(tags: Iterable[str]) -> frozenset[str]:
    """Returns tags without their values, which follow the first colon."""
    return frozenset(tag.partition(":")[0] for tag in tags)


def _are_almost_alike(some: set[str], others: set[str]) -> bool:
    """True if a tag of each is spelled almost alike. `1-12` is like `1.12` and `112`, but not like `11-2`."""
    for (text, breaks), (other_text, other_breaks) in product(_spellings(some), _spellings(others)):
        if text == other_text and (breaks <= other_breaks or other_breaks <= breaks):
            return True
    return False


def _spellings(tags: Iterable[str]) -> set[tuple[str, frozenset[int]]]:
    """Returns each tag without case, accents and punctuation, also without leading zeros and with a singular key.

    Each spelling has the offsets at which punctuation was between two digits.
    """
    spellings = set()
    for tag in tags:
        # Only these marks are accents. In other scripts, a mark can be a vowel.
        plain = re.sub("[\u0300-\u036f]", "", unicodedata.normalize("NFKD", tag).lower())
        for text in plain, re.sub(r"(?<![0-9])0+(?=[0-9])", "", plain):
            key, _, value = text.partition(":")
            for spelled_key in (key, key.removesuffix("s"), key.removesuffix("es"), re.sub("ies$", "y", key)):
                pieces = re.split(r"(?<=[0-9])[\W_]+(?=[0-9])", spelled_key + value)
                parts = ["".join(filter(_is_part_of_word, piece)) for piece in pieces]
                spellings.add(("".join(parts), frozenset(accumulate(map(len, parts)))))
    return spellings


def _is_part_of_word(character: str) -> bool:
    """True for a letter, a number or a mark."""
    return unicodedata.category(character)[0] in "LNM"


def _call(what: str, function: Callable[[], T]) -> T:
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
