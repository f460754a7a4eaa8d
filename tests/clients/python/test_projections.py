"""Projections with the official client. The numbers are those of docs/reference/projection-behaviours.md."""

import json
import os
import re
import time
from datetime import datetime

import pytest
from kurrentdbclient import KurrentDBClient, NewEvent
from kurrentdbclient.exceptions import KurrentDBClientError, NotFoundError
from support import (
    ANY,
    cluster_hosts,
    cluster_url,
    direct_url,
    fresh,
    fresh_word,
    is_missing,
    make_soft_deleted,
    make_tombstoned,
)
from test_access import Account

PATIENCE_S = 60.0

# In scripts, <S> and <T> stand for two new streams of the new category <C>, and <OUT> for one of another.
COUNTING = ".when({$init: () => ({n: 0}), A: s => { s.n++ }})"
COUNT = "fromStream('<S>')" + COUNTING
PLACES = ".when({$init: () => ({at: []}), A: (s, e) => { s.at.push(e.sequenceNumber + '@' + e.streamId) }})"
THROWING = ".when({$init: () => ({n: 0}), A: s => { s.n++ }, Bad: s => { s.n++; throw new Error('no way') }})"
MENDED = THROWING.replace("throw new Error('no way')", "s.n += 99")

with_users = pytest.mark.skipif(not os.environ.get("ANNALS_USERS"), reason="this server asks nobody who they are")


def eventually(check, expected):
    """Waits until a check gives what is expected, and shows what it gave instead."""
    deadline = time.monotonic() + PATIENCE_S
    while (found := check()) != expected:
        assert time.monotonic() < deadline, f"{found} in place of {expected}"
        time.sleep(0.02)


def rejected(text: str):
    return pytest.raises(KurrentDBClientError, match=re.escape(text))


# The limits for loops are counted by the node that runs a projection. In a cluster, a new projection begins on
# the leader and moves to another node within half a second, where it has the whole limit again.
RUNNERS = 2 if os.environ.get("ANNALS_CLUSTER_URL") else 1


class Projection:
    """A projection with streams of its own."""

    def __init__(self, client):
        self.client, self.name, self.c, self.out = client, fresh("p"), fresh_word(), fresh(fresh_word())
        self.s, self.t, self.position = f"{self.c}-1", f"{self.c}-2", 0

    def text(self, script: str) -> str:
        return re.sub("<(S|T|C|OUT)>", lambda name: getattr(self, name[1].lower()), script)

    def create(self, script: str, **options):
        self.client.create_projection(name=self.name, query=self.text(script), **options)

    def emitting(self, statements: str, **options):
        self.create(
            "fromCategory('<C>').foreachStream().when({A: (s, e) => { %s }})" % statements, emit_enabled=True, **options
        )

    def update(self, script: str, **options):
        self.client.update_projection(self.name, query=self.text(script), **options)

    def append(self, *types: str, to: str | None = None, data: str = "{}", **fields):
        events = [NewEvent(type=type, data=self.text(data).encode(), **fields) for type in types]
        self.position = self.client.append_events(to or self.s, events=events, current_version=ANY)

    def link(self, target: str, **fields):
        self.append("$>", data=target, content_type="application/octet-stream", **fields)

    def state(self, partition: str = ""):
        """The state with everything that was appended."""
        return self.client.get_projection_state(f"$atleast-{self.position}@{self.name}", partition=partition).value

    def as_it_is(self, partition: str = ""):
        return self.client.get_projection_state(self.name, partition=partition).value

    def read(self, stream: str | None = None, **options):
        """A stream, once the projection has come to the last append."""
        self.state()
        stream = stream or self.out
        return [] if is_missing(self.client, stream) else self.client.get_stream(stream, **options)

    def results(self, infix: str = "", **options):
        return self.read(f"$projections-{self.name}{infix}-result", **options)

    def statistics(self):
        return self.client.get_projection_statistics(self.name)

    def fault(self) -> str:
        eventually(lambda: self.statistics().status, "Faulted")
        return self.statistics().state_reason

    def restart(self):
        self.state()
        self.client.disable_projection(self.name)
        self.client.enable_projection(self.name)


@pytest.fixture
def p(client):
    yield from temporary_projection(client)


@pytest.fixture
def q(client):
    yield from temporary_projection(client)


def temporary_projection(client):
    projection = Projection(client)
    yield projection
    try:
        client.disable_projection(projection.name)
        client.delete_projection(projection.name)
    except NotFoundError:
        pass


def cases(names: str, table: dict):
    return pytest.mark.parametrize(names, table.values(), ids=map(str, table))


def data(events) -> list:
    return [json.loads(event.data) for event in events]


# --- defining


def test_1_events_are_counted_now_and_later(p):
    p.append("A", "A", "A")
    p.create(COUNT)
    assert p.state() == {"n": 3}
    p.append("A", "B", "A")
    assert p.state() == {"n": 5}


def test_2_18_from_all_reads_the_streams_of_users(p):
    for stream in (p.s, p.out, f"${p.s}"):
        p.append(p.c, to=stream)
    p.create("fromAll(); on_event('<C>', s => ({n: (s.n ?? 0) + 1}))")
    assert p.state() == {"n": 2}


@cases("links, seen", {3: ("false", []), 4: ("true", ["$> 5@s"])})
def test_any_of_all_sees_metadata_and_links_on_demand(p, client, links, seen):
    # It begins with one stream, so that it need not fold what other scenarios have written.
    p.create("fromStream('<S>').when({A: () => ({seen: []})})")
    p.append("A")
    p.state()
    p.update(
        "options({$includeLinks: %s}); fromAll().when({$any: (s, e) => {" % links
        + "if (e.streamId.includes('<C>') || e.streamId.startsWith('$proj')) s.seen.push(e.eventType + ' ' + e.bodyRaw) }})"
    )
    client.set_stream_metadata(p.s, metadata={})
    p.append("$>", data="5@s", content_type="application/octet-stream")
    assert p.state()["seen"] == ["$metadata {}", *seen]


@cases(
    "selector",
    {
        5: "fromCategory('<C>')",
        6: "fromCategories(['<C>', 'none'])",
        "6-arguments": "fromCategory('none', '<C>')",
        8: "fromStreams('<T>', '<S>')",
        "8-list": "fromStreams(['<S>', '<T>'])",
        "8-many": "fromStreams('<S>', '<T>', ...Array(40).keys().map(n => 'none' + n))",
        9: "fromStream('$ce-<C>')",
    },
)
def test_several_streams_are_read_in_the_order_of_the_log(p, selector):
    for stream in (p.s, p.t, p.out, p.s):
        p.append("A", to=stream)
    p.create(selector + PLACES)
    assert p.state()["at"] == [f"0@{p.s}", f"0@{p.t}", f"1@{p.s}"]


def test_10_links_are_followed(p):
    p.append("A", to=p.t)
    for target in ("7@<T>", "0@<T>"):
        p.append("$>", data=target, content_type="application/octet-stream")
    p.create("fromStream('<S>')" + PLACES)
    assert p.state()["at"] == [f"0@{p.t}"]


@cases(
    "script, text",
    {
        11: ("fromStream('a').foreachStream()", "TypeError"),
        12: ("on_any(() => {})", "None of streams and categories are included"),
        13: ("fromAll().when({$deleted() {}})", "only supported with foreachStream()"),
        "13-shared": ("fromAll().foreachStream().when({$initShared() {}, $deleted() {}})", "in bi-state projections"),
        14: ("options({BISTATE: true, foo: 1})", "Unrecognized option: foo"),
        15: ("fromStream('a')\n.when({ ; })", "(line 2, column"),
        16: ("for (;;);", "took too long to compile"),
        17: ("Function('1')", "not allowed"),
        **{f"17-{name}": (f"{name}('1')", "not defined") for name in ("eval", "require", "fetch", "setTimeout")},
    },
)
def test_a_script_with_an_error_is_rejected(p, script, text):
    with rejected(text):
        p.create(script)
    with pytest.raises(NotFoundError):
        p.statistics()


@pytest.mark.parametrize("script", ["", " // to be written\n"])
def test_an_empty_script_creates_a_faulted_projection(p, client, script):
    p.append("A")
    p.create(script)
    client.delete_projection(p.name, delete_emitted_streams=True)
    p.create(script)
    for call in (client.disable_projection, client.abort_projection, client.enable_projection, client.reset_projection):
        call(p.name)
        assert p.statistics().status == "Faulted"
    p.update(script, emit_enabled=True)
    assert (p.statistics().status, p.fault()) == ("Faulted", "None of streams and categories are included")
    p.update(COUNT)
    assert p.state() == {"n": 1}


# --- events and states


@cases(
    "handlers, bodies, state",
    {
        20: ("", ['{"a":1}', '{"b":2}'], {"b": 2}),
        23: ("A: (s, e) => ({all: [...s.all ?? [], e.data]})", ["null", "42", '"x"'], {"all": [None, 42, "x"]}),
        25: ("A: s => ({n: (s.n ?? 0) + 1})", ["{", "", "1"], {"n": 1}),
        26: (
            "A: (s, e) => ({a: `${e.data} ${e.bodyRaw}`})",
            ["9007199254740993"],
            {"a": "9007199254740992 9007199254740993"},
        ),
        27: ("$created(s, e) { e.data.a = 2 }, A(s, e) { e.data = 3; return e.data }", ['{"a":1}'], {"a": 1}),
        28: ("A: (s, e) => s.e ? {a: s.e.data, b: {...e}.bodyRaw} : {e}", ["1", "2"], {"a": 1, "b": "2"}),
        "30-32": ("A(s, e) { s[e.data] = 1 }", ['"a"', '"b"'], {"a": 1, "b": 1}),
        31: ("$init: () => ({n: 1}), A: (s, e) => e.data ? {was: s} : null", ["0", "1"], {"was": {"n": 1}}),
        "infinity-in-init": (
            "$init: () => ({v: Infinity}), A(s, e) { s.v = Math.min(s.v, e.data) }",
            ["7", "5"],
            {"v": 5},
        ),
        "infinity-outlives-an-event": (
            "$init: () => ({v: [-Infinity]}), A(s, e) { if (e.data) s.v[0] = Math.max(s.v[0], e.data) }",
            ["0", "-7", "-9"],
            {"v": [-7]},
        ),
        "nan-stays": ("$init: () => ({sum: 0}), A(s, e) { s.sum += e.data.n }", ["{}", '{"n":2}'], {"sum": None}),
        "objects-in-init": (
            "$init: () => ({d: new Date(5), s: new Set([1]), u: undefined}), A: s => [s.d.getTime(), s.s.size, 'u' in s]",
            ["0"],
            [5, 1, True],
        ),
        "half-a-surrogate-pair": (
            "A(s, e) { s.v = e.data.slice(0, 3); s[s.v] = ['\\\\ud83d', e.data] }",
            ['"ab😀"'],
            {"v": "ab\ufffd", "ab\ufffd": ["\\ud83d", "ab😀"]},
        ),
        "no-metadata": (
            "A: (s, e) => [e.metadata, e.metadataRaw, e.linkMetadata, e.linkMetadataRaw, JSON.parse(e.metadataRaw)]"
            ".map(String)",
            ["0"],
            ["null"] * 5,
        ),
        "members-that-are-no-functions": ("$init: {}, limit: 5, B: null, A: () => ({n: 1})", ["0"], {"n": 1}),
        33: ("A: (s, e) => ['x', s.length, [s], {s}][e.sequenceNumber]", ["0"] * 4, {"s": [1]}),
        34: (
            "A: s => s.when ? {was: '' + s.when} : {when: new Date(0)}",
            ["0"] * 2,
            {"was": "1970-01-01T00:00:00.000Z"},
        ),
        35: ("A: () => ({a: undefined, b: NaN, c: 1n})", ["0"], {"b": None, "c": "1"}),
    },
)
def test_a_state_is_what_handlers_make_also_over_restarts(p, handlers, bodies, state):
    p.create("fromStream('<S>')" + (handlers and ".when({%s})" % handlers))
    for body in bodies:
        p.append("A", data=body)
        p.restart()
    assert p.state() == state


@pytest.mark.parametrize("padding", [0, 600])
@pytest.mark.parametrize("comment", ["", "// budget "])
def test_the_spelling_of_a_script_does_not_change_its_state(p, comment, padding):
    p.append("A", "A", "A", "A")
    p.create(
        "fromStream('<S>').when({$init: () => ({n: 0, pad: 'x'.repeat(%d)})," % padding
        + "A(s) { s.n++; if (s.n == 2) Object['fre' + 'eze'](s) }})"
        + comment
    )
    assert p.state()["n"] == 4


@cases(
    "script",
    {
        "when": "fromStream('<S>').when()",
        "empty-when": "fromStream('<S>').when({})",
        "only-init": "fromStream('<S>').when({$init: () => ({})})",
        "options": "options(); fromStream('<S>')",
        "builder-in-a-variable": "var p = fromStream('<S>'); p.when({A: (s, e) => e.data}); p.transformBy(s => s)",
        "own-options": "function options() { return {a: 1} } fromStream('<S>').when({A: () => options()})",
    },
)
def test_definitions_that_kurrentdb_accepts_are_accepted(p, script):
    p.append("A", data='{"a":1}')
    p.create(script)
    assert p.state() == {"a": 1}


def test_19_any_gets_the_other_types(p):
    p.append("A", "B")
    p.create("fromStream('<S>').when({$any(s, e) { s.any = e.eventType }, A(s, e) { s.own = e.eventType }})")
    assert p.state() == {"own": "A", "any": "B"}


def test_21_22_24_an_event_has_its_fields(p):
    p.append("A", data='{"a":1}', metadata=b'{"m":2}')
    p.create("fromCategory('<C>').when({A: (s, e) => ({...e, same: e.data === e.body})})")
    seen, [event] = p.state(), p.read(p.s)
    assert seen.pop("createdBy", None) == ("admin" if os.environ.get("ANNALS_USERS") else None)
    created = seen.pop("created")
    assert re.fullmatch(r".*\.\d{7}Z", created)
    assert abs((datetime.fromisoformat(created[:26] + "+00:00") - event.recorded_at).total_seconds()) < 1e-5
    assert seen == {
        **dict(streamId=p.s, sequenceNumber=0, eventType="A", eventId=str(event.id), position=p.position),
        **dict(isJson=True, data={"a": 1}, body={"a": 1}, bodyRaw='{"a":1}', same=True),
        **dict(metadata={"m": 2}, metadataRaw='{"m":2}', partition="", category=p.c),
        **dict(linkMetadata={"$o": p.s}, linkMetadataRaw='{"$o":"%s"}' % p.s),
    }
    for body in ("text", ""):
        p.append("A", data=body, content_type="application/octet-stream")
        seen = p.state()
        assert (seen["isJson"], seen["bodyRaw"], "data" in seen) == (False, body or None, False)


def test_29_metadata_that_is_no_json_fails_only_who_looks(p):
    handlers = "{A: (s, e) => ({raw: e.metadataRaw}), B: (s, e) => e.metadata}"
    p.create("options({onError: 'stop'}); fromStream('<S>').when(%s)" % handlers)
    p.append("A", "B", metadata=b"no")
    assert "Handler: B" in p.fault() and p.as_it_is() == {"raw": "no"}


# --- partitions


def test_7_37_45_each_stream_has_its_state(p):
    p.append("A", "A")
    p.append("A", "A", "A", to=p.t)
    p.create("fromCategories(['<C>', 'none']).foreachStream()" + COUNTING)
    assert [p.state(partition) for partition in (p.s, p.t, "", "nobody")] == [{"n": 2}, {"n": 3}, {}, {}]


@cases(
    "selector",
    {
        "one": "fromCategory('<C>')",
        "several": "fromCategories(['none', '<C>'])",
        "whole-log": "fromCategories(['<C>', ...Array(40).keys().map(n => 'none' + n)])",
    },
)
def test_a_link_belongs_to_the_partition_of_the_stream_that_holds_it(p, client, selector):
    # It begins with one stream, so that it need not read what other scenarios have written.
    p.create(COUNT)
    p.update(
        selector + ".foreachStream().when({$init: () => ({seen: []}), $deleted(s) { s.seen.push('deleted') },"
        "A(s, e) { s.seen.push([e.streamId, e.partition, e.category, e.linkMetadata]) }})"
    )
    p.append("A", to=p.out)
    p.link("0@<OUT>")
    p.link("0@<OUT>", to=p.t, metadata=json.dumps({"$o": p.s, "by": 1}).encode())
    assert p.state(p.s) == {"seen": [[p.out, p.s, p.c, {"$o": p.s}]]}
    assert p.state(p.t) == {"seen": [[p.out, p.t, p.c, {"$o": p.t, "by": 1}]]}
    assert p.state(p.out) == {}
    client.delete_stream(p.s, current_version=ANY)
    p.append("A", to=p.t)
    assert p.state(p.s)["seen"][1:] == ["deleted"]


def test_a_linked_event_has_the_time_and_the_position_of_its_link(p):
    p.append("A", to=p.out)
    time.sleep(0.002)
    p.link("0@<OUT>")
    p.create("fromStream('<S>').when({A: (s, e) => ({created: e.created, position: e.position})})")
    seen, [link] = p.state(), p.read(p.s)
    assert abs((datetime.fromisoformat(seen["created"][:26] + "+00:00") - link.recorded_at).total_seconds()) < 1e-5
    assert seen["position"] == p.position


def test_38_39_a_script_chooses_partitions(p):
    for key in ('"a"', "42", "1.5", "null", "true", "{}"):
        p.append("A", data='{"k":%s}' % key)
    p.create("fromStream('<S>').partitionBy(e => e.data.k)" + COUNTING)
    assert [p.state(key) for key in ("a", "42", "1.5", "null", "true", "")] == [{"n": 1}] * 3 + [{}] * 3
    p.update("fromStream('<S>').partitionBy(e => e.data.k.missing)" + COUNTING)
    p.append("A")
    assert f"C:{p.position}/" in p.fault()


def test_50_copy_to_is_an_error(p):
    p.append("A")
    p.emitting("copyTo('<OUT>', e)")
    assert "copyTo is not supported" in p.fault()


def test_40_56_what_is_emitted_is_in_the_order_of_its_causes(p):
    for stream in (p.s, p.t, p.s):
        p.append("A", to=stream)
    handlers = "{$created(s, e) { emit('<OUT>', 'New', [e.streamId]) }, A(s, e) { emit('<OUT>', 'B', [e.streamId]) }}"
    p.create("options({engines: 2}); fromCategory('<C>').foreachStream().when(%s)" % handlers, emit_enabled=True)
    assert [event.type for event in p.read()] == ["New", "B", "New", "B", "B"]
    assert data(p.read()) == [[p.s], [p.s], [p.t], [p.t], [p.s]]


def test_41_42_deletions_are_told(p, client):
    p.create(
        "fromCategory('<C>').foreachStream().when({$any(s) { s.n = (s.n ?? 0) + 1 }, $deleted(s, e, of, soft) { s.soft = soft }})"
    )
    p.append("A")
    p.append("A", to=p.t)
    p.state()
    client.delete_stream(p.s, current_version=ANY)
    client.tombstone_stream(p.t, current_version=ANY)
    client.set_stream_metadata(p.out, metadata={})
    p.append("A")
    assert [p.state(stream) for stream in (p.s, p.t, p.out)] == [{"n": 2, "soft": True}, {"n": 1, "soft": False}, {}]


@cases(
    "handler, deleted, recreated",
    {
        "replaces": ("() => ({n: 10})", {"n": 10}, {"n": 11}),
        "removes": ("() => null", {}, {"n": 1}),
        "assigns": ("s => s.n = 20", {"n": 20}, {"n": 21}),
    },
)
def test_the_value_that_deleted_returns_counts(p, client, handler, deleted, recreated):
    p.create("fromCategory('<C>').foreachStream()" + COUNTING.replace("A:", f"$deleted: {handler}, A:"))
    p.append("A", "A")
    p.state()
    client.delete_stream(p.s, current_version=ANY)
    p.append("A", to=p.t)
    assert p.state(p.s) == deleted
    p.append("A")
    assert p.state(p.s) == recreated


def test_null_removes_a_partition_and_its_result(p):
    handlers = COUNTING.replace("A:", "$created(s) { s.n += 10 }, Gone: () => null, A:")
    p.create("fromCategory('<C>').foreachStream()" + handlers + ".transformBy(s => [s.n])")
    for type, state in [("A", {"n": 11}), ("Gone", {}), ("A", {"n": 11})]:
        p.append(type)
        assert p.state(p.s) == state
    assert [event.type for event in p.results(f"-{p.s}")] == ["Result", "ResultRemoved", "Result"]


def test_43_partitions_share_a_state(p):
    p.create(
        "fromCategory('<C>').foreachStream().when({$init: () => ({n: 0}), $initShared: () => ({n: 0}), A(s) { s[0].n++; s[1].n++ }})"
    )
    for stream in (p.s, p.t, p.s):
        p.append("A", to=stream)
        p.restart()
    assert (p.state(p.s), p.state()) == ({"n": 2}, {"n": 3})


# --- emitting


def test_46_47_48_49_what_is_emitted_names_its_cause(p):
    p.append("A", metadata=b'{"$correlationId":"theirs"}')
    p.emitting(
        "emit('<OUT>', 'B', {x: 1}, {by: 'p'}); linkTo('<OUT>', e, {$correlationId: 'own', $causedBy: 'x'});"
        "linkStreamTo('<OUT>', 'x', {a: 1})"
    )
    [cause], out = p.read(p.s), p.read()
    assert [(e.type, e.data.decode()) for e in out] == [("B", '{"x":1}'), ("$>", f"0@{p.s}"), ("$@", "x")]
    first, second, third = metadata = [json.loads(e.metadata) for e in out]
    assert {own["$causedBy"] for own in metadata} == {str(cause.id)}
    assert (first["by"], first["$correlationId"], second["$correlationId"], third["a"]) == ("p", "theirs", "own", 1)
    assert p.read(resolve_links=True)[1].id == cause.id


@cases(
    "statements, text",
    {
        35: ("s.s = s", "circular"),
        51: ("emit(' ', 'B', {})", "streamId"),
        "51-type": ("emit('x', 1, {})", "eventName"),
        "51-body": ("emit('x', 'B', 1)", "eventBody"),
        "51-metadata": ("emit('x', 'B', {}, 1)", "metadata"),
        "51-link": ("linkTo('x', {})", "Invalid link to event undefined@undefined"),
        90: ("for (;;);", "took too long"),
    },
)
def test_an_event_fails_with_its_reason(p, statements, text):
    p.append("A")
    p.emitting(statements)
    assert text in p.fault()


def test_init_may_emit(p):
    p.append("A", "A")
    handlers = "{$init() { emit('<OUT>', 'Init', {}); return {} }, A() { emit('<OUT>', 'B', {}) }}"
    p.create("fromStream('<S>').when(%s)" % handlers, emit_enabled=True)
    assert [event.type for event in p.read()] == ["Init", "B", "B"]


def test_half_a_surrogate_pair_is_replaced_wherever_it_leaves_the_script(p):
    p.append("A", data='"a😀"')
    p.create(
        "fromStream('<S>').partitionBy(e => e.data.slice(0, 2)).when({A(s, e) { const half = e.data.slice(0, 2);"
        "emit('<OUT>' + half, half, [half], {[half]: half}) }}).transformBy(() => ['\\ud83d'])",
        emit_enabled=True,
    )
    half = "a\ufffd"
    [event] = p.read(p.out + half)
    assert (event.type, json.loads(event.data), json.loads(event.metadata)[half]) == (half, [half], half)
    assert data(p.results(f"-{half}")) == [["\ufffd"]]


def test_52_emitting_has_to_be_enabled(p):
    p.append("A")
    p.create("fromStream('<S>').when({A: (s, e) => linkTo('<OUT>', e)})")
    assert "is not allowed by the projection/configuration/mode" in p.fault()


def test_53_71_others_may_write_where_it_emits(p, client):
    p.emitting("emit('<OUT>', 'B', {})")
    for _ in range(2):
        p.append("Theirs", to=p.out)
        p.append("A")
        p.state()
        client.abort_projection(p.name)
        assert "Aborted" in p.statistics().status
        client.enable_projection(p.name)
    assert [event.type for event in p.read()] == ["Theirs", "B"] * 2


def test_54_a_tombstoned_stream_fails_the_event_that_emits_to_it(p, client):
    soft, hard = make_soft_deleted(client), make_tombstoned(client)
    p.append(*["A"] * 5, data=f'"{soft}"')
    p.append("A", data=f'"{hard}"')
    script = "options({onError: 'stop'}); fromStream('<S>').when({A: (s, e) => emit(e.data, 'B', {})})"
    p.create(script, emit_enabled=True)
    assert hard in p.fault() and f"C:{p.position}/" in p.fault()
    assert len(client.get_stream(soft)) == 5


@cases("statements", {57: "emit('<S>', 'A', {})", "57-links": "linkTo('<S>', e)"})
def test_a_projection_that_feeds_itself_is_stopped(p, client, statements):
    p.append("A")
    p.emitting(statements)
    assert "feedback loop" in p.fault() and len(client.get_stream(p.s)) == 101


TWICE = "emit('<S>', 'A', e.data); emit('<T>', 'A', e.data)"


@cases(
    "statements",
    {
        "emit": TWICE,
        "links": "linkTo('<S>', e); linkTo('<T>', e)",
        "forged-lineage": "for (const to of ['<S>', '<T>']) emit(to, 'A', {}, {$via: [], $origin: e.position})",
    },
)
def test_a_loop_that_fans_out_is_stopped_early(p, client, statements):
    p.append("A")
    p.emitting(statements)
    assert "in a loop" in p.fault()
    # Three rounds precede the loop, which may write 1,000 events.
    in_loop = len(client.get_stream(p.s)) + len(client.get_stream(p.t)) - (1 + 2 + 4 + 8)
    assert 1000 <= in_loop <= 1000 * RUNNERS


def test_a_loop_is_stopped_although_its_script_tampers_with_the_lineage(p):
    p.append("A")
    p.emitting("Set.prototype.has = () => false; emit('<S>', 'A', {}, {$via: []}); emit('<T>', 'A', {}, {$via: []})")
    assert "in a loop" in p.fault()


def test_a_loop_that_fans_out_from_many_events_is_stopped_early(p, client):
    p.append(*["A"] * 50)
    p.emitting("for (let i = 0; i < 4; i++) emit('<T>', 'A', {})")
    assert "feedback loop" in p.fault()
    # Each origin alone could write 4 + 16 + 64 + 1,000 events.
    assert client.get_current_version(p.t) < 50 * (84 + 40) + 20_000 * RUNNERS


def test_two_projections_that_each_emit_one_event_are_stopped_early(p, q, client):
    q.c, q.s = p.c, p.t
    for projection in (p, q):
        projection.emitting("emit('<S>', 'A', {})")
    p.append("A")
    assert "feedback loop" in p.fault() and "feedback loop" in q.fault()
    assert len(client.get_stream(p.s)) + len(client.get_stream(p.t)) < 4000 * RUNNERS


def test_a_loop_is_limited_in_bytes(p, client):
    p.append("A")
    p.emitting("emit('<S>', 'A', ['x'.repeat(1 << 20)])")
    assert "16 MiB in a loop" in p.fault()
    assert 15 <= client.get_current_version(p.s) - 3 <= 15 * RUNNERS


@cases(
    "stream, tail",
    {
        "results": ("result", ".outputState()"),
        "partitions": ("partitions", ".outputState()"),
        "tracked-streams": ("emittedstreams", ""),
    },
)
def test_a_loop_through_the_streams_of_a_projection_is_stopped(p, stream, tail):
    body = "s.n = 1" if tail else "emit('<OUT>' + e.position, 'B', {})"
    selector = f"fromStreams('<S>', '$projections-{p.name}-{stream}').partitionBy(e => e.position)"
    p.append("A")
    p.create(selector + ".when({$any(s, e) { %s }})" % body + tail, emit_enabled=True, track_emitted_streams=True)
    assert "feedback loop" in p.fault()


def test_a_definition_has_the_fields_that_deployment_tools_read(p):
    p.create("fromStream('<S>').when({$any(s, e) {}})", emit_enabled=True, track_emitted_streams=True)
    definition = json.loads(p.client.get_stream(f"$projections-{p.name}")[-1].data)
    assert definition["query"].startswith("fromStream(")
    assert definition["mode"] == "Continuous"
    assert definition["emitEnabled"] is True
    assert definition["trackEmittedStreams"] is True
    assert (definition["engineVersion"], definition["enabled"], definition["deleted"]) == (1, True, False)

    def latest():
        return json.loads(p.client.get_stream(f"$projections-{p.name}")[-1].data)

    p.client.disable_projection(p.name)
    eventually(latest, {**definition, "restates": 0, "enabled": False})
    p.client.delete_projection(p.name)
    eventually(latest, {**definition, "restates": 0, "enabled": False, "deleted": True})


def test_a_script_cannot_loop_through_deleting_and_recreating_a_stream(p):
    p.append("B", to=p.t)
    p.append("A")
    p.create(
        """fromStreams('<S>', '$$<T>').when({$any(s, e) {
            if (e.data.$tb > 1e18) emit('<T>', 'B', {});
            else emit('$$<T>', '$metadata', {$tb: JSON.rawJSON('9223372036854775807')}) }})""",
        emit_enabled=True,
    )
    assert "system stream" in p.fault()
    assert len(p.client.get_stream(p.t)) == 1


def test_a_pipeline_may_fan_out_and_a_short_loop_may_end(p):
    p.append("A")
    p.create(
        """fromCategory('<C>').when({
            $init: () => ({done: 0}),
            A() { for (let i = 0; i < 1200; i++) emit('<T>', 'Part', {}); emit('<T>', 'Count', {n: 50}) },
            Part() { emit('<T>', 'Done', {}) },
            Count(s, e) { emit('<T>', e.data.n ? 'Count' : 'Done', {n: e.data.n - 1}) },
            Done(s) { s.done++ }})""",
        emit_enabled=True,
    )
    eventually(p.as_it_is, {"done": 1201})


def test_an_application_that_copies_metadata_starts_a_new_chain(p):
    p.append("A", metadata=json.dumps({"$origin": 1, "$via": [1] * 100}).encode())
    p.emitting("emit('<OUT>', 'B', {})")
    assert json.loads(p.read()[0].metadata)["$origin"] == p.position


# --- results


def test_59_60_63_results_are_events_on_demand(p):
    p.create(COUNT)
    p.append("A")
    assert not p.results()
    p.update(COUNT.replace("A:", "B() {}, A:") + ".outputState()")
    for type in "AB":
        p.append(type)
        assert [(event.type, event.data) for event in p.results()] == [("Result", b'{"n":2}')]


def test_61_62_results_are_transformed_and_filtered(p):
    p.create(COUNT + ".transformBy(s => ({t: s.n})).filterBy(r => r.t == 2 ? 1 : true)")
    for n in (1, 2, 3):
        p.append("A")
        assert p.state() == {"n": n}
    assert [(e.type, e.data) for e in p.results()] == [
        ("Result", b'{"t":1}'),
        ("ResultRemoved", b""),
        ("Result", b'{"t":3}'),
    ]


def test_64_65_partitions_have_result_streams(p):
    script = "fromCategory('<C>').foreachStream()" + COUNTING + ".outputState()"
    p.create(script)
    p.append("A")
    assert data(p.results(f"-{p.s}")) == data(p.results(resolve_links=True)) == [{"n": 1}]
    p.update(script + ".outputTo('<OUT>', '<OUT>-{0}')")
    p.append("A")
    assert data(p.read(f"{p.out}-{p.s}")) == data(p.read(resolve_links=True)) == [{"n": 2}]


def test_results_name_their_causes(p, client):
    p.create("fromCategory('<C>').foreachStream()" + COUNTING + ".outputState()")
    p.append("A", "B", "A", metadata=json.dumps({"$correlationId": p.name}).encode())
    first, _, third = events = p.read(p.s)
    for results in (p.results(f"-{p.s}"), p.results()):
        metadata = [json.loads(result.metadata) for result in results]
        assert [(own["$causedBy"], own["$correlationId"]) for own in metadata] == [
            (str(first.id), p.name),
            (str(third.id), p.name),
        ]
    assert [event.id for event in client.get_stream(f"$bc-{p.name}", resolve_links=True)] == [e.id for e in events]


@cases("tail", {"default-names": "", "own-names": ".outputTo('<OUT>', '<OUT>-{0}')"})
def test_a_reset_truncates_result_streams(p, client, tail):
    root, of = (p.out, p.out + "-%s") if tail else (f"$projections-{p.name}-result", f"$projections-{p.name}-%s-result")
    p.create("fromCategory('<C>').foreachStream()" + COUNTING + ".outputState()" + tail)
    p.append("A")
    p.append("A", to=p.t)
    p.state()
    client.delete_stream(p.t, current_version=ANY)
    for resets in (1, 2):
        client.reset_projection(p.name)
        assert [(e.stream_position, e.data) for e in p.read(of % p.s)] == [(resets, b'{"n":1}')]
        assert data(p.read(root, resolve_links=True)) == [{"n": 1}]
        assert not p.read(of % p.t)
        assert [event.data.decode() for event in p.read(f"$projections-{p.name}-partitions")] == [p.s]
        p.restart()


def test_a_reset_keeps_a_result_stream_that_others_wrote_to(p, client):
    p.append("Theirs", to=p.out)
    p.append("A")
    p.create(COUNT + ".outputState().outputTo('<OUT>')")
    p.state()
    client.reset_projection(p.name)
    assert [event.type for event in p.read()] == ["Theirs", "Result", "Result"]


def test_66_catching_up_writes_few_results_unless_all_are_wanted(p):
    p.append(*["A"] * 2000)
    p.create(COUNT + ".outputState()")
    assert len(p.results()) < 200
    p.update("options({$everyResult: true, resultStreamName: '<OUT>'});" + COUNT + ".outputState()")
    p.append(*["A"] * 50)
    assert len(p.read()) == 50


# --- managing


def test_67_68_69_projections_have_names(p, client):
    for call in ("enable", "disable", "reset", "delete"):
        with pytest.raises(NotFoundError):
            getattr(client, f"{call}_projection")(p.name)
    for call in (p.as_it_is, p.statistics, lambda: p.update(COUNT)):
        with pytest.raises(NotFoundError):
            call()
    p.create(COUNT)
    for listed in (client.list_all_projection_statistics(), client.list_continuous_projection_statistics()):
        assert (p.name, "Continuous", "Running") in [(own.name, own.mode, own.status) for own in listed]
    with rejected("exists"):
        p.create(COUNT)
    with rejected("Projection name is required"):
        client.create_projection(name=" ", query=COUNT)


def test_70_72_82_95_it_goes_on_where_it_stopped(p, client):
    p.create(COUNT)
    p.append("A")
    p.state()
    for _ in range(2):
        client.disable_projection(p.name)
    p.append("A", "A", "A")
    assert (p.statistics().status, p.as_it_is()) == ("Stopped", {"n": 1})
    client.set_stream_metadata(p.s, metadata={"$tb": 2})
    for _ in range(2):
        client.enable_projection(p.name)
    client.restart_projections_subsystem()
    assert p.state() == {"n": 3}


def test_73_74_75_an_update_keeps_state_and_position(p):
    p.append("A", to=p.t)
    p.append("A")
    p.create(COUNT)
    p.state()
    p.update(COUNT.replace("s.n++", "s.n += 10"))
    with rejected("SyntaxError"):
        p.update("{;")
    p.append("A")
    p.append("A", to=p.t)  # It is passed, and no later script gets it.
    assert p.state() == {"n": 11}
    p.update(COUNT.replace("<S>", "<T>"))
    p.append("A", to=p.t)
    assert p.state() == {"n": 12}


def test_77_78_a_reset_truncates_only_its_own_streams(p, client):
    p.append("Theirs", to=f"{p.out}-shared")
    p.append("A", "A")
    p.emitting("s.n = e.sequenceNumber; emit('<OUT>', 'B', {}); emit('<OUT>-shared', 'B', {})")
    p.state()
    client.disable_projection(p.name)
    client.reset_projection(p.name)
    assert p.as_it_is(p.s) == {}
    client.enable_projection(p.name)
    assert p.state(p.s) == {"n": 1}
    p.restart()
    p.append("A")
    assert [event.stream_position for event in p.read()] == [2, 3, 4]
    assert [event.type for event in p.read(f"{p.out}-shared")] == ["Theirs"] + ["B"] * 5


@pytest.mark.parametrize("tracks", [False, True])
def test_79_80_tracked_streams_are_deleted_with_it(p, client, tracks):
    p.append("Theirs", to=f"{p.out}-shared")
    p.append("A")
    p.emitting("emit('<OUT>', 'B', {}); emit('<OUT>-shared', 'B', {})", track_emitted_streams=tracks)
    with rejected("Cannot delete a projection that"):
        client.delete_projection(p.name, delete_emitted_streams=True)
    assert len(p.read()) == 1
    client.disable_projection(p.name)
    client.delete_projection(p.name, delete_emitted_streams=True)
    assert (is_missing(client, p.out), is_missing(client, f"{p.out}-shared")) == (tracks, False)
    p.create(COUNT)
    assert p.state() == {"n": 1}


def test_a_projection_that_is_created_again_warns_that_it_emits_again(p, client):
    p.append("A")
    p.emitting("emit('<OUT>', 'B', {})")
    assert (len(p.read()), p.statistics().state_reason) == (1, "")
    client.disable_projection(p.name)
    client.delete_projection(p.name, delete_state_stream=False, delete_checkpoint_stream=False)
    p.emitting("emit('<OUT>', 'B', {})")
    assert len(p.read()) == 2
    assert p.statistics().state_reason.startswith("history warning: it may emit duplicates")


def test_85_stream_by_category_is_stopped_and_says_why(client):
    statistics = client.get_projection_statistics("$stream_by_category")
    assert statistics.status == "Stopped" and "not supported" in statistics.state_reason
    with rejected("not supported"):
        client.enable_projection("$stream_by_category")


def test_a_statistic_that_is_not_measured_is_not_zero(p):
    p.create(COUNT)
    statistics = p.statistics()
    for name in (
        "reads_in_progress",
        "writes_in_progress",
        "partitions_cached",
        "buffered_events",
        "write_pending_events_before_checkpoint",
        "write_pending_events_after_checkpoint",
    ):
        assert getattr(statistics, name) == -1, name


def test_85_the_standard_projections_run_and_stay(p, client):
    running = {told.name: told.status for told in client.list_continuous_projection_statistics()}
    for standard in ("$by_category", "$by_event_type", "$by_correlation_id", "$streams"):
        assert running[standard] == "Running"
        client.enable_projection(standard)
        for call in (client.disable_projection, client.reset_projection, client.delete_projection):
            with rejected("is built in"):
                call(standard)
    p.append("A")
    assert [event.stream_name for event in client.get_stream(f"$ce-{p.c}", resolve_links=True)] == [p.s]


@with_users
@cases("right, of", {55: ("$w", "out"), 109: ("$r", "s")})
def test_it_has_the_present_permissions_of_its_owner(p, client, url, right, of):
    stream, script = getattr(p, of), p.text("fromStream('<S>').when({A: () => emit('<OUT>', 'B', {})})")
    with Account(url, "$ops").connect() as owner:
        owner.create_projection(name=p.name, query=script, emit_enabled=True)
    p.append("A")
    assert len(p.read()) == 1
    client.set_stream_metadata(stream, metadata={"$acl": {right: "$admins"}})
    p.append("A")
    assert stream in p.fault()
    client.set_stream_metadata(stream, metadata={})
    client.enable_projection(p.name)
    assert len(p.read()) == 2


@with_users
def test_a_link_shows_nothing_that_the_owner_may_not_read(p, client, url):
    p.append("A", to=p.t)
    client.set_stream_metadata(p.t, metadata={"$acl": {"$r": "$admins"}})
    p.append("$>", data="0@<T>", content_type="application/octet-stream")
    with Account(url, "$ops").connect() as p.client:
        p.create(COUNT)
        assert p.state() == {}


# --- failures


def test_86_87_it_stands_at_the_event_that_fails(p, client):
    p.create("fromStream('<S>')" + THROWING)
    p.append("A", "A", "Bad", "A")
    reason = p.fault()
    assert "no way" in reason and p.name in reason and f"C:{p.position - 1}/" in reason, reason
    client.enable_projection(p.name)
    assert (p.fault(), p.as_it_is()) == (reason, {"n": 2})
    p.update("fromStream('<S>')" + MENDED)
    assert p.state() == {"n": 103}


def test_88_89_one_partition_stands_and_the_others_go_on(p):
    selector = "fromStream('<S>').partitionBy(e => e.sequenceNumber % 100)"
    p.create(selector + THROWING)
    p.append(*["A"] * 107, "Bad", *["A"] * 192)
    assert [p.state(str(n)) for n in range(100) if n != 7] == [{"n": 3}] * 99
    with rejected("is faulted"):
        p.state("7")
    assert (p.as_it_is("7"), p.statistics().status) == ({"n": 1}, "Running")
    assert p.statistics().state_reason.startswith("1 partition failed, first: '7'")
    assert [event.type for event in p.read(f"$projections-{p.name}-failed", resolve_links=True)] == ["Bad"]
    p.update(selector + MENDED)
    assert (p.state("7"), p.state("8"), p.statistics().state_reason) == ({"n": 102}, {"n": 3}, "")


def test_a_script_may_have_failed_events_left_out(p):
    p.append("A", "Bad", "A", "Bad")
    p.create("options({onError: 'skip'}); fromStream('<S>')" + THROWING)
    assert (p.state(), len(p.read(f"$projections-{p.name}-failed"))) == ({"n": 2}, 2)


@cases(
    "script",
    {
        "skips": "options({onError: 'skip'}); fromCategory('<C>').foreachStream()" + THROWING,
        "is-inline": '{"inline": {"category": "<C>", "key": "/streamId", "on": {"A": {"n": {"add": 1}}}}}',
    },
)
def test_a_failed_partition_catches_up_under_a_script_that(p, script):
    p.create("fromCategory('<C>').foreachStream()" + THROWING)
    p.append("A", "Bad", "A")
    p.append("A", to=p.t)
    p.state(p.t)
    p.update(script)
    assert (p.state(p.s), p.state(p.t)) == ({"n": 2}, {"n": 1})


def test_what_its_stream_hides_is_not_folded(p, client):
    p.append("A", "A", "A")
    p.append("A", to=p.t)
    client.set_stream_metadata(p.s, metadata={"$tb": 2})
    client.delete_stream(p.t, current_version=ANY)
    p.create("fromCategory('<C>')" + COUNTING)
    assert p.state() == {"n": 1}


# --- consistency


def test_84_96_97_every_node_answers_with_an_append_in_the_state(p, client, url):
    p.create(COUNT)
    for n, node in enumerate([direct_url(host) for host in cluster_hosts()] if cluster_url() else [url], 1):
        with KurrentDBClient(node) as p.client:
            for type in "AB":
                p.position = client.append_events(p.s, events=[NewEvent(type=type, data=b"{}")], current_version=ANY)
                assert p.state() == {"n": n}
            p.restart()
            assert (p.statistics().progress, p.statistics().events_processed_after_restart) == (100, n)


def test_an_event_that_comes_between_two_batches_is_not_left_waiting(p):
    p.create(COUNT.replace("s.n++", "s.n++; for (const end = Date.now() + 25; Date.now() < end; );"))
    p.append(*["A"] * 10)
    eventually(lambda: bool(p.as_it_is()), True)
    p.append("A")
    assert p.state() == {"n": 11}


def test_103_an_inline_state_is_there_with_the_append(p):
    p.append("A")
    p.create('{"inline": {"category": "<C>", "key": "/streamId", "on": {"A": {"n": {"add": 1}}, "Gone": "remove"}}}')
    eventually(lambda: p.statistics().status, "Running")
    for n in range(2, 30):
        p.append("A")
        assert p.as_it_is(p.s) == {"n": n}
    p.append("Gone")
    assert p.as_it_is(p.s) == {}
