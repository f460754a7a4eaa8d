"""The types of the table in rows.py: requests, rows and scenes. Nothing here sends anything."""

import re
import struct
from dataclasses import dataclass, field

import protos

# The password of every account.
PASSWORD = "a-long-password"

# The outcomes of a request, besides the names of gRPC codes, HTTP statuses and SQLSTATEs.
OK = "OK"
OPEN = "still open"
CLOSED = "closed without a response"

# As the last message of a call: the client neither sends more nor finishes its request.
SILENCE = object()

# The default limits of a row.
MEMORY_MIB = 256
CPU_SECONDS = 3


@dataclass
class Rpc:
    """A gRPC call. `messages` is one message, a list of them, or a function of the call's number that returns either."""

    name: str
    messages: object = field(default_factory=dict)
    headers: dict = field(default_factory=dict)

    def entry_point(self):
        return f"rpc {protos.full_name(self.name)}"

    def encode(self, number):
        messages = self.messages(number) if callable(self.messages) else self.messages
        request_type = protos.request_type(self.name)
        messages = messages if isinstance(messages, list) else [messages]
        return [message if message is SILENCE else protos.encode(request_type, message) for message in messages]


@dataclass
class Http:
    """An HTTP request with a password, such as `GET /api/streams/{name=order-1}?limit=9`.

    The braces have the name of a parameter in the route, and its value. `body` is a string, or a function of the
    request's number that returns one.
    """

    line: str
    body: object = ""
    headers: dict = field(default_factory=dict)

    @property
    def name(self):
        return re.sub(r"=[^}]*}", "}", self.line.partition("?")[0])

    def entry_point(self):
        return self.name

    def encode(self, number):
        path, mark, query = self.line.partition("?")
        method, path = re.sub(r"{[^=]*=([^}]*)}", r"\1", path).split(" ")
        body = self.body(number) if callable(self.body) else self.body
        return method, path + mark + query, body.encode()


class Page(Http):
    """A request of a browser that has signed in to the console. The preview of an action is confirmed."""


class SqlHttp(Http):
    """A request to the HTTP port of annals-sql."""

    @property
    def name(self):
        return f"sql {super().name}"


@dataclass
class Sql:
    """Bytes for annals-sql: after a login, or in place of it if `kind` starts with `startup`.

    `messages` is a function of the connection's number.
    """

    kind: str
    messages: object

    @property
    def name(self):
        return f"sql {self.kind}"

    def entry_point(self):
        return self.name

    def encode(self, number):
        return self.messages(number)


def sql_message(tag, *parts):
    """Encodes a message of PostgreSQL's protocol. Strings get their zero byte."""
    body = b"".join(part.encode() + b"\0" if isinstance(part, str) else part for part in parts)
    return tag.encode() + struct.pack("!i", len(body) + 4) + body


def sql_login(user, password, *parameters):
    return sql_message("", struct.pack("!HH", 3, 0), "user", user, *parameters, "") + sql_message("p", password)


@dataclass
class Row:
    """An attack, the outcome that proves that it has reached its target, and what it may cost."""

    request: object
    what: str = ""
    # The number of requests, and how many of them run at a time.
    count: int = 1
    at_once: int = 200
    # The scheduling priority of those threads. Lower it only if their own work starves the node on shared cores.
    niceness: int = 0
    # The account, or None for no credentials.
    caller: str | None = "attacker"
    # All requests are started, and no response is read for a while.
    unread: bool = False
    # The pause after each of those starts. Without one, most large requests are rejected while others are being received.
    pause_seconds: float = 0
    # The number of unread responses that are examined afterwards, from the first on.
    examined: int = 8
    # At least one request must have this outcome, with `shows` in its response. The others may be rejected as too many.
    expect: str = OK
    shows: str = ""
    # A request of another account that must succeed while the attack is held, or after it.
    spares: object = None
    memory_mib: int = MEMORY_MIB
    cpu_seconds: float = CPU_SECONDS
    audit_events: int | None = None

    @property
    def name(self):
        return f"{self.request.name}: {self.what}" if self.what else self.request.name


@dataclass
class Scene:
    """Rows that share a node. The rows of `setup` create its content, and are repeated until they show their text."""

    name: str
    setup: list
    rows: list
    settings: tuple = ()
    has_sql: bool = False
