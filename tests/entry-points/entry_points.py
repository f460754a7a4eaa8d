"""Translates one read into the terms of each entry point, and its response into positions.

An entry point is a function of a `Site` and a `Read`. It returns the positions of the events in order, raises
`Rejected` for an invalid request, or raises `NotExpressible` if it has no way to ask for that read.

A stream that did not exist yet is "not found" where it is read by name. That counts as no events.
"""

import csv
import json
import re
from dataclasses import dataclass, fields, replace
from functools import partial

from kurrentdbclient import exceptions
from support import PASSWORD, TIMEOUT

READER = "reader"
STREAM = "order-1"
INDEX = "$ce-order"
TYPE = "Noted"
TAG = "mixed"  # on events of STREAM, and of a stream that READER may not read
QUERY = {"items": [{"types": [TYPE]}]}

# The events of STREAM, by revision.
NAMES = "abcdefg"

INVALID_REQUEST = b"ANN-2009"
EXIT_USAGE = 2
EXIT_NOT_FOUND = 3


class Rejected(Exception):
    """The entry point has rejected the request as invalid."""


class NotExpressible(Exception):
    """The entry point lacks one of the options of the read."""


@dataclass(frozen=True)
class Read:
    """In `at`, `since` and `until`, `{c}` stands for the position of the event c."""

    at: str | None = None
    since: str | None = None
    until: str | None = None
    start: str | int | None = None
    """The name of the first event, or a number that is used as a revision and as a position."""
    backwards: bool | None = None
    limit: int | None = None
    follow: bool | None = None
    """Subscribes, and returns the first event."""

    def options(self):
        values = {field.name: getattr(self, field.name) for field in fields(self)}
        return {name: value for name, value in values.items() if value is not None}

    def only(self, *supported):
        if not self.options().keys() <= set(supported):
            raise NotExpressible


class Site:
    """The cluster, as the ordinary account sees it."""

    def __init__(self, nodes, client, positions):
        self.nodes = nodes
        self.client = client
        self.positions = dict(zip(NAMES, positions, strict=True))

        form = f"token=t&login={READER}&password={PASSWORD}"
        response = nodes.request("/sign-in", form, user=None, headers={"cookie": "annals-token=t"})
        self.cookie = "annals-token=t; " + response.headers["set-cookie"].split(";")[0]

    def fill_in(self, read):
        points = {name: text for name, text in read.options().items() if name in ("at", "since", "until")}
        return replace(read, **{name: text.format(**self.positions) for name, text in points.items()})

    def names(self, positions):
        """Returns the names of the events at these positions, without the events of other streams."""
        by_position = {position: name for name, position in self.positions.items()}
        return "".join(by_position.get(position, "") for position in positions)

    def start(self, read, by_revision):
        if not isinstance(read.start, str):
            return read.start
        return NAMES.index(read.start) if by_revision else self.positions[read.start]

    def request(self, path, body=None, headers=None, user=READER, **parameters):
        """Returns the body of a response, or None if the stream was not found."""
        headers = {"annals-consistency": "local"} | (headers or {})
        response = self.nodes.request(path, body, headers=headers, user=user, **parameters)
        if response.status == 400:
            raise Rejected
        return None if response.status == 404 else response.ok().decode()

    def command(self, *arguments):
        """Returns the JSON objects that a command prints."""
        result = self.nodes.run(*arguments, "-o", "json", user=READER)
        if result.returncode == EXIT_USAGE or INVALID_REQUEST in result.stderr:
            raise Rejected
        assert result.returncode in (0, EXIT_NOT_FOUND), result.stderr
        return [json.loads(line) for line in result.stdout.splitlines()]


def official(source, site, read):
    """The official client, with the point in time or the range in the name of the stream."""
    if source == "$all":
        # Its limit counts the events of all streams, and it has no revisions.
        read.only("at", "since", "until", "backwards")
    if read.at is not None and (read.since is not None or read.until is not None):
        raise NotExpressible
    # The protocol has its own rules for these: subscriptions start after a revision, and 2^64 - 1 is "the end".
    if read.start is not None and (read.follow or (isinstance(read.start, int) and read.start >= 2**63)):
        raise NotExpressible

    name = source
    if read.at is not None:
        name = f"$at-{read.at}@{source}"
    elif read.since is not None or read.until is not None:
        name = f"$at-{read.since or ''}..{read.until or ''}@{source}"
    elif source == "$all":
        raise NotExpressible

    options = {"resolve_links": True, "timeout": TIMEOUT}
    try:
        if read.follow:
            with site.client.subscribe_to_stream(name, **options) as subscription:
                return [next(subscription).commit_position]
        if read.limit is not None:
            options["limit"] = read.limit
        start = site.start(read, by_revision=True)
        events = site.client.get_stream(name, stream_position=start, backwards=bool(read.backwards), **options)
    except exceptions.NotFoundError:
        return []
    except exceptions.KurrentDBClientError as error:
        if "INVALID_ARGUMENT" in str(error):
            raise Rejected from error
        raise
    return [event.commit_position for event in events]


def url_parameters(site, read, path):
    read.only("at", "since", "until", "start", "backwards", "limit")
    parameters = {
        "at": read.at,
        "since": read.since,
        "until": read.until,
        "from": site.start(read, by_revision="/streams/" in path),
        "direction": "backwards" if read.backwards else "forwards",
        "limit": read.limit,
    }
    return {name: value for name, value in parameters.items() if value is not None}


def positions_in_page(body):
    return [event["position"] for event in json.loads(body)["events"]] if body else []


def http(path, site, read, **selection):
    return positions_in_page(site.request(path, **selection, **url_parameters(site, read, path)))


def http_csv(path, site, read):
    body = site.request(path, format="csv", **url_parameters(site, read, path))
    return [int(row["position"]) for row in csv.DictReader((body or "").splitlines())]


def http_query(site, read):
    read.only("at", "since", "start", "backwards", "limit")
    body = QUERY | url_parameters(site, read, "/api/query")
    if "since" in body:
        if not read.since.isdigit():
            raise NotExpressible
        body["after"] = int(body.pop("since"))
    parameters = {"at": body.pop("at")} if "at" in body else {}
    return positions_in_page(site.request("/api/query", json.dumps(body), **parameters))


def http_subscription(site, read, **selection):
    read.only("start", "follow")
    if not read.follow:
        raise NotExpressible
    selection["from"] = site.start(read, by_revision="stream" in selection)
    with site.nodes.open("/api/subscribe", user=READER, **selection) as response:
        assert response.status == 200, response.status
        line = next(line for line in response if line.startswith(b"data:"))
    return [json.loads(line.removeprefix(b"data:"))["position"]]


def console(path, site, read, **selection):
    # A page has a fixed size.
    read.only("at", "since", "until", "start", "backwards")
    headers = {"cookie": site.cookie, "accept": "text/html"}
    page = site.request(path, headers=headers, user=None, **selection, **url_parameters(site, read, path))
    links = re.findall(r'<tr><td class="number"><a href="/events/(\d+)"', page)
    return [int(position) for position in links]


def flags(site, read, by_revision=False):
    values = {"at": read.at, "since": read.since, "until": read.until, "limit": read.limit}
    values["from"] = site.start(read, by_revision)
    arguments = [f"--{name}={value}" for name, value in values.items() if value is not None]
    return arguments + (["--backwards"] if read.backwards else [])


def command_line(noun, arguments, site, read):
    """`annals stream` and `annals log`."""
    has_range = read.at is not None or read.since is not None or read.until is not None
    uses_indexes = not {"--stream", "--query"}.isdisjoint(arguments)
    if read.start is not None and not read.follow and (has_range or uses_indexes):
        raise NotExpressible
    verb = ["read"]
    if read.follow:
        if "--stream" in arguments:
            raise NotExpressible
        verb = ["tail", "--limit=1"]
    events = site.command(noun, *verb, *arguments, *flags(site, read, by_revision=noun == "stream"))
    return [event["position"] for event in events]


def export(site, read):
    read.only("since", "until")
    # An export must not split an append.
    if str(site.positions["f"]) in (read.since, read.until):
        raise NotExpressible
    return [event["position"] for event in site.command("log", "export", "--stream", STREAM, *flags(site, read))]


def select(site, read, table="events"):
    """Returns a statement. Its conditions can compare only positions."""
    conditions = [f"stream = '{STREAM}'"]
    for operator, bound in [(">", read.since), ("<=", read.until)]:
        if bound is not None:
            if not bound.isdigit():
                raise NotExpressible
            conditions.append(f"position {operator} {bound}")
    if read.start is not None:
        conditions.append(f"position {'<=' if read.backwards else '>='} {site.start(read, by_revision=False)}")
    if read.follow:
        raise NotExpressible
    order = "DESC" if read.backwards else "ASC"
    limit = "ALL" if read.limit is None else read.limit
    return f"SELECT position FROM {table} WHERE {' AND '.join(conditions)} ORDER BY position {order} LIMIT {limit}"


def run_statement(site, statement, **parameters):
    body = site.request("/api/sql", json.dumps({"statement": statement}), **parameters)
    return [position for (position,) in json.loads(body)["rows"]]


def sql(site, read):
    table = "events"
    if read.at is not None:
        table += f" AS OF {read.at}" if read.at.isdigit() else f" AS OF '{read.at}'"
    return run_statement(site, select(site, read, table))


def sql_with_parameter(site, read):
    if read.at is None:
        raise NotExpressible
    return run_statement(site, select(site, read), at=read.at)


ENTRY_POINTS = {
    "gRPC, stream": partial(official, STREAM),
    "gRPC, index": partial(official, INDEX),
    "gRPC, $all": partial(official, "$all"),
    "GET /api/streams/STREAM": partial(http, f"/api/streams/{STREAM}"),
    "GET /api/streams/INDEX": partial(http, f"/api/streams/{INDEX}"),
    "GET /api/streams/STREAM, CSV": partial(http_csv, f"/api/streams/{STREAM}"),
    "GET /api/all": partial(http, "/api/all", prefix=STREAM),
    "GET /api/events": partial(http, "/api/events", stream=STREAM),
    "POST /api/query": http_query,
    "GET /api/subscribe, stream": partial(http_subscription, stream=STREAM),
    "GET /api/subscribe, log": partial(http_subscription, prefix=STREAM),
    "console, stream": partial(console, f"/streams/{STREAM}"),
    "console, log": partial(console, "/events", log="true", prefix=STREAM),
    "console, search": partial(console, "/events", stream=STREAM),
    "annals stream": partial(command_line, "stream", [STREAM]),
    "annals log": partial(command_line, "log", ["--filter-stream", STREAM]),
    "annals log --stream": partial(command_line, "log", ["--stream", STREAM]),
    "annals log --query": partial(command_line, "log", ["--query", json.dumps(QUERY)]),
    "annals log export": export,
    "SQL": sql,
    "SQL, as of a parameter": sql_with_parameter,
}
