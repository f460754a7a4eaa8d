"""Reads and searches: with a client, on the command line, and over HTTP."""

import csv
import io

import corpus
import pytest
from annals_client import Query, QueryItem
from corpus import INDEX
from support import assert_has_events, assert_has_lines, assert_none, assert_same_bytes, read_corpus

HEALTHY = b"healthy-sentinel"

csv.field_size_limit(2**31 - 1)


def tagged(written):
    return [*written.named("beside tags"), written.sentinel]


def assert_has_rows(output, expected):
    header, *rows = csv.reader(io.StringIO(output.decode(), newline=""))
    assert all(len(row) == len(header) for row in rows), "the rows have different lengths"
    positions = [int(row[header.index("position")]) for row in rows]
    assert positions == [event.position for event in expected], "the rows are not those of the events"


def test_the_official_client(admin, written):
    assert_same_bytes(read_corpus(admin), written.events)
    assert_same_bytes(admin.official.get_stream(corpus.LINKS), written.of_stream(corpus.LINKS))
    assert len(admin.official.get_stream(corpus.LINKS, resolve_links=True)) > 0


def test_other_keys_do_not_hide_the_tags_from_the_index(admin, written):
    assert_same_bytes(admin.read(Query(QueryItem(types=[corpus.TYPE], tags=[corpus.TAG]))).events, tagged(written))


def test_the_command_line_prints_json(nodes, written):
    assert_has_lines(nodes.annals("log", "read", "-o", "json"), written.accepted)


def test_the_command_line_prints_csv(nodes, written):
    assert_has_rows(nodes.annals("log", "read", "--category", corpus.CATEGORY, "-o", "csv"), written.events)


def test_the_command_line_prints_a_table(nodes, written):
    output = nodes.annals("stream", "read", INDEX, "--resolve-links")
    assert HEALTHY in output, "the sentinel is missing"
    assert b"\x1b" not in output and b"\0" not in output, "a control character reaches the terminal"


def test_the_command_line_follows_links_and_snapshots(nodes, written):
    links = written.of_stream(corpus.LINKS)
    for output in ("table", "json"):
        nodes.annals("stream", "read", corpus.LINKS, "--resolve-links", "-o", output)
    tail = nodes.annals("stream", "tail", corpus.LINKS, "--from", "start", "--limit", len(links), "-o", "json")
    assert_has_lines(tail, links)
    for snapshot in written.named("arrays as a snapshot", "raw-value as a snapshot"):
        name = snapshot.stream.removeprefix("$snapshot-").split("@")[0]
        assert_has_lines(nodes.annals("stream", "read", corpus.ENTITY, "--snapshot", name, "-o", "json"), [snapshot])


def test_the_command_line_prints_stream_metadata(nodes, written):
    nodes.annals("stream", "ls")

    def run(command, event):
        return nodes.run("stream", *command, event.stream.removeprefix("$$"), "-o", "json")

    def with_owner(*documents):
        return written.named(*(f"{name} under owner of stream metadata" for name in documents))

    failed = [event.name for event in written.named("as stream metadata") if run(["show"], event).returncode != 0]
    assert_none(failed, "streams cannot be described")

    # The commands may report that they cannot decode these, but they must not crash.
    for event in with_owner("deep-arrays", "deep-objects", "surrogate", "huge-exponent", "overflow"):
        run(["meta", "show"], event)
        run(["show"], event)

    events = with_owner("raw-value", "raw-value-invalid", "raw-value-lines")
    changed = [event.name for event in events if corpus.RAW_VALUE not in run(["meta", "show"], event).stdout]
    assert_none(changed, "documents have changed")


def test_http_returns_json(nodes, written):
    assert_has_events(nodes.pages("/api/all", limit=1000), written.events + written.of_stream(corpus.LINKS))
    assert_has_events(
        nodes.pages("/api/query", {"items": [{"types": [corpus.TYPE], "tags": [corpus.TAG]}]}), tagged(written)
    )


def test_http_returns_csv(nodes, written):
    assert_has_rows(nodes.request("/api/events", category=corpus.CATEGORY, format="csv").ok(), written.events)


def test_an_http_subscription(nodes, written):
    messages = []
    with nodes.open("/api/subscribe", stream=INDEX, **{"from": "start"}) as response:
        data = []
        for line in response:
            if line.startswith(b"event: caught-up"):
                break
            if line.startswith(b"data: "):
                data.append(line.removeprefix(b"data: ").removesuffix(b"\n"))
            elif line == b"\n":
                messages.append(b"\n".join(data))
                data = []
    assert_has_events(messages, written.events)


@pytest.mark.parametrize(
    "search", [{"text": HEALTHY.decode()}, {"correlation": "sentinel"}], ids=["text", "correlation"]
)
def test_a_search_finds_the_sentinel(nodes, written, search):
    found = nodes.pages("/api/events", category=corpus.CATEGORY, **search)
    assert len(found) == 1, f"{len(found)} events were found"
    assert_has_events(found, [written.sentinel])
