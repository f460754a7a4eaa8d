"""Encodes requests by the field names in proto/, so that a row fails when its message has changed.

A message is a dictionary. A list repeats a field, a map is a list of `key` and `value`, and bytes in place of a
message are taken as already encoded. The parser knows only the syntax that our .proto files use.
"""

import re
from pathlib import Path
from typing import NamedTuple

PROTO = Path(__file__).resolve().parents[2] / "proto"
TOKENS = re.compile(
    r"package (?P<package>[\w.]+);"
    r"|(?P<block>message|enum|service|oneof|extend) (?P<name>[\w.]+) *\{"
    r"|rpc (?P<rpc>\w+) *\((?:stream )?(?P<input>[\w.]+)\)[^;]*;"
    r"|(?P<repeated>repeated )?(?P<type>[\w.]+|map<[^>]+>) (?P<field>\w+) = (?P<number>\d+)[^;]*;"
    r"|\}"
)

# More items would exceed the limit on the decoded size of a message, which is rejected before it is decoded.
ITEMS_MAX = 900_000


class Field(NamedTuple):
    number: int
    type: str
    is_repeated: bool


# The fields of each message, and the request of each RPC, by their full names.
MESSAGES = {"google.protobuf.Value": {"string_value": Field(3, "string", False)}, "google.protobuf.Empty": {}}
REQUESTS = {}


def parse(text):
    scopes = []
    for token in TOKENS.finditer(re.sub(r"//.*", "", text)):
        scope = ".".join(name for name in scopes if name)
        if token["package"]:
            scopes.append(token["package"])
        elif token["block"]:
            scopes.append("" if token["block"] == "oneof" else token["name"])
            if token["block"] == "message":
                MESSAGES[f"{scope}.{token['name']}"] = {}
        elif token["rpc"]:
            REQUESTS[f"{scope}/{token['rpc']}"] = token["input"]
        elif token["field"] and token["type"].startswith("map<"):
            value_type = token["type"][:-1].split(",")[1].strip()
            entry = f"{token['field']}Entry"
            MESSAGES[f"{scope}.{entry}"] = {"key": Field(1, "string", False), "value": Field(2, value_type, False)}
            MESSAGES[scope][token["field"]] = Field(int(token["number"]), entry, True)
        elif token["field"] and scope in MESSAGES:
            MESSAGES[scope][token["field"]] = Field(int(token["number"]), token["type"], bool(token["repeated"]))
        elif token[0] == "}":
            scopes.pop()


for file in sorted(PROTO.rglob("*.proto")):
    parse(file.read_text())


def full_name(rpc):
    """Returns the only RPC whose name ends with this, such as `Streams/Read`."""
    found = [name for name in REQUESTS if name.endswith(f".{rpc}")]
    if len(found) != 1:
        raise LookupError(f"{rpc} must name one RPC, and names {found}")
    return found[0]


def resolve(scope, name):
    """Returns the full name of a message as it is seen from a scope, or None for a scalar or an enum."""
    while f"{scope}.{name}".lstrip(".") not in MESSAGES:
        if not scope:
            return None
        scope = scope.rpartition(".")[0]
    return f"{scope}.{name}".lstrip(".")


def request_type(rpc):
    name = full_name(rpc)
    return resolve(name.partition("/")[0], REQUESTS[name])


def varint(number):
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes(encoded + bytes([number]))


def delimited(number, content):
    return varint(number << 3 | 2) + varint(len(content)) + content


def encode(message_type, message):
    if isinstance(message, bytes):
        return message
    parts = []
    for name, values in message.items():
        field = MESSAGES[message_type][name]
        for value in values if isinstance(values, list) else [values]:
            if isinstance(value, int):
                number = (value << 1) ^ (value >> 63) if field.type == "sint64" else value
                parts.append(varint(field.number << 3) + varint(number))
            elif isinstance(value, dict):
                parts.append(delimited(field.number, encode(resolve(message_type, field.type), value)))
            else:
                parts.append(delimited(field.number, value.encode() if isinstance(value, str) else value))
    return b"".join(parts)


def leaves(message_type, path=()):
    """Yields each field that has no fields of its own or is repeated, with the numbers of the fields around it."""
    for field in MESSAGES[message_type].values():
        inner = resolve(message_type, field.type)
        if inner and not field.is_repeated:
            yield from leaves(inner, (*path, field.number))
        else:
            yield path, field, inner


def heaviest(message_type, size):
    """Returns a message of at most `size` bytes that takes much memory when it is decoded.

    It has a long list of short items if its type has a list. Otherwise it has one long string, or one unknown field.
    """
    fields = list(leaves(message_type))
    strings = [(path, field) for path, field, _ in fields if field.type in ("string", "bytes")]
    lists = [(path, field) for path, field, inner in fields if field.is_repeated and inner]
    lists += [(path, field) for path, field in strings if field.is_repeated]
    if lists:
        path, field = lists[0]
        content = delimited(field.number, b"") * min(size // 3, ITEMS_MAX)
    elif strings:
        path, field = strings[0]
        content = delimited(field.number, b"x" * (size - 32))
    else:
        path = ()
        content = delimited(1_000, b"x" * (size - 32))
    for number in reversed(path):
        content = delimited(number, content)
    return content
