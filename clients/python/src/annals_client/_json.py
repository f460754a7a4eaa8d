"""Parses the content of events, which any writer of a stream controls.

`json.loads` recurses, and raises `RecursionError` for deep nesting. So only this module calls it. Pydantic's
`validate_json` has a limit of its own, and raises a `ValueError`.
"""

import json
import re
from typing import Any, NoReturn

# Levels of arrays and objects. This is above Pydantic's limit, so an upcast can read every event that a codec writes.
DEPTH_MAX = 256

_STRING_OR_BRACKET = re.compile(r'"[^"]*"?|[\[\]{}]')


def parse(content: bytes) -> Any:
    """Raises `ValueError` if the content is not JSON in UTF-8, or is nested more than `DEPTH_MAX` levels deep."""
    text = content.decode()
    if _without_deep_values(text) != text:
        raise ValueError(f"the JSON is nested more than {DEPTH_MAX} levels deep")
    return json.loads(text, parse_constant=_reject_constant)


def strings_under(key: str, content: bytes) -> tuple[str, ...]:
    """Returns the strings of the array under a key of a JSON object, or nothing if there is no such array.

    The values of other keys do not hide it, however deep or long they are.
    """
    values = _value_under(key, content)
    if not isinstance(values, list):
        return ()
    return tuple(value for value in values if isinstance(value, str))


def id_under(key: str, content: bytes) -> str | int | None:
    """Returns the non-empty string or the whole number under a key of a JSON object, as `strings_under` does."""
    value = _value_under(key, content)
    if type(value) is int or (isinstance(value, str) and value):
        return value
    return None


def _value_under(key: str, content: bytes) -> Any:
    try:
        text = _without_deep_values(content.decode())
        document = json.loads(text, parse_int=_parse_int, parse_constant=_reject_constant)
    except ValueError:
        return None
    return document.get(key) if isinstance(document, dict) else None


def _parse_int(digits: str) -> int | float:
    # `int` rejects a number with thousands of digits, and `float` does not.
    try:
        return int(digits)
    except ValueError:
        return float(digits)


def _without_deep_values(text: str) -> str:
    """Replaces the arrays and objects that are nested too deeply with null."""
    if text.count("[") + text.count("{") <= DEPTH_MAX:
        return text

    # Without these two escapes, the next quote ends a string. The offsets do not change.
    unescaped = text.replace("\\\\", "__").replace('\\"', "__")
    kept = []
    kept_from = 0
    depth = 0
    for token in _STRING_OR_BRACKET.finditer(unescaped):
        character = text[token.start()]
        if character in "[{":
            depth += 1
            if depth == DEPTH_MAX + 1:
                kept.append(text[kept_from : token.start()] + "null")
                kept_from = len(text)
        elif character in "]}":
            if depth == DEPTH_MAX + 1:
                kept_from = token.end()
            depth -= 1
    return "".join(kept) + text[kept_from:]


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON")
