"""For each entry point, the most expensive input of an account without groups, or of a caller without credentials.

Run as a program, this prints the entry points that have a row. tests/system/amplification.rs compares them with those
that exist. Inputs are functions, so that nothing large is built until its row runs.

The account `attacker` has the default permissions, may read `$all`, and manages the groups and projections whose names
start with `team-`. The account `bystander` manages those that start with `other-`, and may erase such streams.
"""

import functools
import json
import os
import struct
import time
import uuid

import protos
from table import CLOSED, OPEN, PASSWORD, SILENCE, Http, Page, Row, Rpc, Scene, Sql, SqlHttp, sql_login, sql_message

# The factor of all sizes and counts. The harness sets it.
SCALE = 1

MIB = 1024 * 1024
LARGE = 16_000_000
ABSENT_ID = "11111111-1111-1111-1111-111111111111"
OLDEST_ID = "22222222-2222-2222-2222-222222222222"
NEWEST_ID = "33333333-3333-3333-3333-333333333333"
COSTLY_REGEX = r"^(?:\w{1,9}a)*(?:[ab]*a[ab]{14})c$"
# It hardly backtracks, but each look-ahead reads the rest of the name.
LOOKING_REGEX = ".{0,9}(?:" + "(?=.*$)" * 140 + "a){64}(?=b)"

# The services whose messages have another limit than 4 MiB.
MESSAGE_BYTES_MAX = {
    "Backup": 17 * MIB,
    "Connectors": 64 * 1024,
    "Erasures": 64 * 1024,
    "Identities": 96 * 1024,
    "Permissions": 64 * 1024,
}

# The CPU seconds of a row that is not cheap: it moves up to a gigabyte, or reads events of 16 MB again and again.
HEAVY = 15
REREADING = 45

# Entries below 8 MiB fill the caches that all writes share. benches/README.md#amplification derives this limit.
WRITE_CACHES_MIB = 472


def scaled(number):
    return max(1, round(number * SCALE))


# --- Content ---


@functools.cache
def text(size):
    """A JSON string that cannot be compressed."""
    return '"' + os.urandom(scaled(size) // 2).hex() + '"'


def numbers(size):
    """A JSON list with as many values as fit."""
    return "[" + "1," * (scaled(size) // 2) + "1]"


def new_id():
    return str(uuid.uuid4())


# Each tag is on every second event, and no event has all the tags of an item. So no index can skip ahead.
def alternating_tags(number):
    return [f"{'ab'[number % 2]}{tag}" for tag in range(16)]


COSTLY_QUERY = {"items": [{"tags": [f"a{item % 16}", f"b{item // 4}"]} for item in range(64)]}


# --- Requests ---


def named(stream):
    return {"stream_identifier": {"stream_name": stream}}


# Encoding these once makes building 100,000 events several times faster.
JSON_EVENT = protos.encode(
    "event_store.client.streams.AppendReq.ProposedMessage",
    {"metadata": [{"key": "type", "value": "T"}, {"key": "content-type", "value": "application/json"}]},
)


def proposed(data, metadata=None):
    fields = {"id": {"string": new_id()}, "data": data, "custom_metadata": json.dumps(metadata) if metadata else ""}
    return protos.encode("event_store.client.streams.AppendReq.ProposedMessage", fields) + JSON_EVENT


def appended(stream, events):
    return [{"options": named(stream) | {"any": {}}}, *({"proposed_message": event} for event in events)]


def append(stream, data, metadata=None):
    """One append. `data` is a list, or a function that returns it. `{}` in the stream is the number of the call."""

    def messages(number):
        events = data() if callable(data) else data
        return appended(stream.format(number), [proposed(event, metadata) for event in events])

    return Rpc("Streams/Append", messages)


def batch(events, is_final=True):
    options = named("s-1") | {"any": {}}
    return {
        "correlation_id": {"string": new_id()},
        "options": options,
        "proposed_messages": events,
        "is_final": is_final,
    }


def record(stream, data, event_type="T"):
    return {"stream": stream, "data": data, "schema": {"format": 1, "name": event_type}}


def event(stream, data="1", **fields):
    return {"id": new_id(), "stream": stream, "type": "T", "data": data, "is_json": True} | fields


def write(stream, event_type, document):
    records = {"records": record(stream, json.dumps(document), event_type)}
    return Row(Rpc("StreamsService/AppendRecords", records), caller="admin")


def read(stream=None, live=False, regex=None):
    """A read from the start of a stream, or of `$all`."""
    options = {"stream": named(stream) | {"start": {}}} if stream else {"all": {"start": {}}}
    options |= {"subscription": {}} if live else {"count": 1 << 40}
    selection = {"stream_identifier": {"regex": regex}, "count": {}, "checkpointIntervalMultiplier": 1}
    options |= {"filter": selection} if regex else {"no_filter": {}}
    return Rpc("Streams/Read", {"options": options | {"resolve_links": True, "uuid_option": {"structured": {}}}})


def group(rpc, stream, name, timeout_ms=30_000):
    """Creates or updates a group with the largest buffers. `{}` in its name is the number of the call."""
    buffers = {"live_buffer_size": 100_000, "read_batch_size": 99_999, "history_buffer_size": 100_000}
    checkpoints = {"min_checkpoint_count": 1, "max_checkpoint_count": 9, "checkpoint_after_ms": 1_000}
    settings = buffers | checkpoints | {"max_retry_count": 99, "message_timeout_ms": timeout_ms}
    options = {"stream": named(stream) | {"start": {}}, "settings": settings}
    return Rpc(f"PersistentSubscriptions/{rpc}", lambda n: {"options": options | {"group_name": name.format(n)}})


def on_group(rpc, name, **fields):
    options = named("team-1") | fields
    return Rpc(f"PersistentSubscriptions/{rpc}", lambda n: {"options": options | {"group_name": name.format(n)}})


def consume(stream, name):
    options = named(stream) | {"group_name": name, "buffer_size": 100_000, "uuid_option": {"structured": {}}}
    return Rpc("PersistentSubscriptions/Read", [{"options": options}, SILENCE])


def projection(name, script):
    """Creates a projection. `script` is a string or a function that returns it."""

    def message(number):
        query = script() if callable(script) else script
        return {"options": {"continuous": {"name": name.format(number)}, "query": query}}

    return Rpc("projections.Projections/Create", message)


def on_projection(rpc, name="team-0", **fields):
    return Rpc(f"projections.Projections/{rpc}", lambda n: {"options": {"name": name.format(n)} | fields})


def largest(rpc):
    """The largest message that the service of an RPC decodes."""
    size = MESSAGE_BYTES_MAX.get(rpc.partition("/")[0], 4 * MIB)
    return Rpc(rpc, lambda _: protos.heaviest(protos.request_type(rpc), max(scaled(size), 64)))


def form(action, fields=""):
    """The largest form for an action of the console."""
    return Page(f"POST /actions/{action}", lambda _: f"{fields}&padding={'x' * scaled(MIB - 4_096)}")


def statements(kind, each, before="", fill=100_000):
    """A message with as many copies of a statement as fit into `fill` bytes. `{0}` in it is the number of the copy."""

    def message(_):
        copies = scaled(fill // len(each.format(99_999) + ";"))
        return sql_message("Q", before + ";".join(each.format(copy) for copy in range(copies)))

    return Sql(f"statement {kind}", message)


def statement(kind, sql):
    return Sql(f"statement {kind}", lambda _: sql_message("Q", sql))


def messages(tag, each, count, before=b""):
    """Many messages of the extended protocol, which are sent without waiting for responses."""
    return Sql(f"message {tag}", lambda _: before + b"".join(map(each, range(scaled(count)))) + sql_message("S"))


def parse(sql, name=""):
    return sql_message("P", name, sql, b"\0\0")


def bind(*values, portal=""):
    encoded = b"".join(struct.pack("!i", len(value)) + value for value in values)
    return sql_message("B", portal, "", struct.pack("!HH", 0, len(values)), encoded, b"\0\0")


# --- Kinds of rows ---


def denied(rpc):
    return Row(largest(rpc), "denied", count=8, expect="PERMISSION_DENIED")


def flood(request, caller="attacker", **options):
    """A request that has no input by which to make it expensive, so it is only repeated."""
    return Row(request, **{"what": "repeated", "count": 100, "at_once": 32, "caller": caller} | options)


def forbidden(request):
    return Row(request, "denied", count=8, expect="403")


def heavy(request, what, count, **options):
    return Row(request, what, count, **{"cpu_seconds": HEAVY} | options)


def stalled(request, what, count, shows, **options):
    return heavy(request, f"{what}, unread", count, unread=True, shows=shows, **options)


def sql_row(request, what, count=2, **options):
    return heavy(request, what, count, spares=statement("Query", "SELECT 1"), **options)


# --- Setup ---


def team(login):
    return {permission: [login] for permission in ("$r", "$w", "$d", "$mr", "$mw", "$manage")}


POLICIES = {
    "streamPolicies": {"team": team("attacker"), "other": team("bystander") | {"$erase": ["bystander"]}},
    "streamRules": [
        {"startsWith": f"{prefix}{name}-", "policy": name}
        for name in ("team", "other")
        for prefix in ("", "$projections-")
    ],
}

ACCOUNTS = [
    *(
        Row(Rpc("Users/Create", {"options": {"login_name": login, "password": PASSWORD}}), caller="admin")
        for login in ("attacker", "bystander", "victim")
    ),
    write("$policies", "$policy-updated", POLICIES),
    write("$$$all", "$metadata", {"$acl": {"$r": "attacker"}}),
]

SCRIPT = "fromStream('team-1').when({T: () => ({n: 1})})"
COLUMNS = "options({columns: {n: 'bigint', s: 'text'}});"


def largest_script(number=0):
    """A script of nearly 1 MiB, which also fits into a form. It has to be compiled, unlike a comment.

    A list of that size would need about all of the 500 ms that a script may take to compile, so most of it is a string.
    """
    list_bytes = MIB // 4
    return f"const table = [{numbers(list_bytes)}, {text(MIB - 4_096 - list_bytes)}]; {SCRIPT} // {number}"


def copied_states(name, category):
    """A projection whose state for each stream is its last event."""
    script = f"{COLUMNS} fromCategory('{category}').foreachStream().when({{$any: (state, event) => event.data}})"
    return Row(projection(name, script))


def caught_up(name, partition):
    return Row(Rpc("v1.Projections/Partitions", {"name": name, "prefix": partition}), shows=partition)


# --- The scenes ---

OPERATOR_RPCS = """
    Backup/Import Backup/Records Backup/Report
    Cluster/AddNode Cluster/Hash Cluster/Promote Cluster/RaiseClusterVersion Cluster/Remove Cluster/StartScavenge
    Cluster/StopScavenge Cluster/TransferLeader
    Connectors/Change Connectors/List
    Erasures/Get Erasures/LiftHold Erasures/List Erasures/ListHolds Erasures/PlaceHold Erasures/Preview Erasures/Retry
    Erasures/Confirm Erasures/DescribeRedacted Erasures/Start
    Identities/ApplyProvider Identities/ChangeIdentity Identities/DeleteProvider Identities/ListProviders
    Keys/CreateKey Keys/CreateServiceAccount Keys/RevokeKey Keys/SetDelegates
    Logs/Level Logs/Lines
    Maintenance/CancelWork Maintenance/Drain Maintenance/ListWork Maintenance/Resume Maintenance/RetryWork
    Operations/MergeIndexes Operations/ResignNode Operations/RestartPersistentSubscriptions Operations/SetNodePriority
    Operations/Shutdown Operations/StartScavenge Operations/StopScavenge
    Permissions/GetPolicies PersistentSubscriptions/RestartSubsystem projections.Projections/RestartSubsystem
    Users/Create Users/Delete Users/Disable Users/Enable Users/ResetPassword Users/Update
""".split()

NODE_RPCS = """
    Coordination/Administer Coordination/Adopt Coordination/Forward Coordination/Greet Coordination/Join
    Coordination/LostLeader Coordination/Probe Coordination/ReadIndex Coordination/Retire
    Replication/Append Replication/OfferSnapshot Replication/PreVote Replication/PullRecords Replication/TransferLeader
    Replication/Vote
""".split()

OPERATOR_PAGES = f"""
    /audit /connectors /connectors/{{name=hook}} /erasures /erasures/{{id={ABSENT_ID}}} /holds /operations
    /operations/configuration /operations/limits /operations/log /providers /users /users/{{login=admin}}/keys
""".split()

OPERATOR_ACTIONS = {
    "add-member": "address=127.0.0.1:1",
    "create-key": "login=victim&days=1",
    "create-service-account": "login=new",
    "create-user": f"login=new&password={PASSWORD}",
    "disable-user": "login=victim",
    "drain": "node=1",
    "drop-connector": "name=hook",
    "enable-user": "login=victim",
    "erase": "stream=started-1&reason=r",
    "hand-over": "node=1",
    "lift-hold": "name=hold",
    "log-level": "level=info&minutes=1",
    "password": f"login=victim&password={PASSWORD}",
    "pause-connector": "name=hook",
    "place-hold": "name=hold&kind=stream&scope=started-1&reason=r",
    "redact": "event=started-1@0&reason=r",
    "remove-member": "node=1",
    "replay-connector": "name=hook",
    "resume": "node=1",
    "resume-connector": "name=hook",
    "retry-erasure": f"id={ABSENT_ID}",
    "revoke-key": "login=victim&id=0000000000000000",
    "start-scavenge": "",
    "stop-scavenge": "",
}


def padded(document):
    """The largest body of a request about erasures."""
    return json.dumps(document).ljust(64 * 1024)


DENIED = Scene(
    "denied",
    setup=[],
    rows=[
        *map(denied, OPERATOR_RPCS + NODE_RPCS),
        # The permission is that of a stream whose name is in the request, so the name is checked first.
        *(
            Row(largest(rpc), "a name that is too long", count=8, expect="INVALID_ARGUMENT")
            for rpc in ("Connectors/DropParked", "Connectors/GetParked")
        ),
        *(forbidden(Page(f"GET {path}")) for path in OPERATOR_PAGES),
        *(forbidden(form(action, fields)) for action, fields in OPERATOR_ACTIONS.items()),
        forbidden(Http("GET /api/erasures?limit=100")),
        forbidden(Http("POST /api/erasures", padded({"reason": "r", "streams": ["started-1"]}))),
        forbidden(Http(f"GET /api/erasures/{{id={ABSENT_ID}}}")),
        forbidden(Http(f"POST /api/erasures/{{id={ABSENT_ID}}}/retry", padded({}))),
        forbidden(Http(f"POST /api/erasures/{{id={ABSENT_ID}}}/confirm", padded({"rows": ["backup"], "reason": "r"}))),
        forbidden(Http("GET /api/holds")),
        forbidden(Http("GET /api/holds/{name=hold}")),
        forbidden(Http("PUT /api/holds/{name=hold}", padded({"reason": "r", "prefix": "s"}))),
        forbidden(Http("DELETE /api/holds/{name=hold}")),
    ],
)

ERASE = {"reason": "r", "streams": ["other-1"]}
OWN_ERASURE = {"id": OLDEST_ID}


def erasing(request, count=100):
    return flood(request, caller="bystander", count=count)


ERASURES = Scene(
    "erasures",
    setup=[
        write("other-1", "T", {}),
        Row(Rpc("Erasures/Start", ERASE | OWN_ERASURE), caller="bystander"),
        Row(Rpc("Erasures/Get", OWN_ERASURE), caller="bystander", shows="stream-name"),
    ],
    rows=[
        erasing(Rpc("Erasures/Preview", ERASE)),
        erasing(Rpc("Erasures/Start", ERASE | OWN_ERASURE)),
        erasing(Rpc("Erasures/Get", OWN_ERASURE)),
        erasing(Rpc("Erasures/List", {"limit": 100})),
        erasing(Rpc("Erasures/Confirm", OWN_ERASURE | {"rows": "events", "reason": "r"})),
        erasing(Http("POST /api/erasures", padded(ERASE | {"dryRun": True}))),
        erasing(Http("GET /api/erasures?limit=100")),
        erasing(Http(f"GET /api/erasures/{{id={OLDEST_ID}}}")),
        erasing(Page("GET /erasures")),
        erasing(Page(f"GET /erasures/{{id={OLDEST_ID}}}")),
        erasing(Rpc("Erasures/Retry", OWN_ERASURE), count=8),
    ],
)

PUBLIC_RPCS = """
    Cluster/Status Gossip/Read Identities/GetLoginOptions Identities/WhoAmI Maintenance/Info
    ServerFeatures/GetSupportedMethods
""".split()

PUBLIC_PATHS = """
    / /console.css /console.js /editor.js /gossip /health/live /icon.svg /info /livez /metrics /openapi.json /ping
    /readyz /readyz/{check=leader} /stats/replication /stats/tcp /web /web/{*rest=index.html}
""".split()


def wrong_password(number):
    return f"login=victim&password={number:x<1000}"


def change_password(_):
    return {"options": {"login_name": "victim", "current_password": PASSWORD, "new_password": PASSWORD}}


SMALL = Scene(
    "small",
    setup=[],
    rows=[
        *(flood(Rpc(rpc), caller=None) for rpc in PUBLIC_RPCS),
        *(flood(Http(f"GET {path}"), caller=None) for path in PUBLIC_PATHS),
        flood(Http("GET /stats")),
        flood(Http("GET /stats/{*path=proc}")),
        flood(Page("GET /explain/{code=ANN-2001}")),
        flood(Page("GET /sign-in/{provider=missing}"), caller=None, expect="404"),
        flood(Page("GET /sign-in/{provider=missing}/callback?state=s&code=c"), caller=None, expect="404"),
        flood(Page("POST /sign-out", "padding=" + "x" * 16_000), caller=None),
        flood(Rpc("Cluster/ScavengeStatus")),
        flood(Rpc("Events/CheckHeld", {"scan": {"streams": "team-1"}})),
        flood(Rpc("Events/GetConventions")),
        flood(Rpc("Keys/ListKeys", {"login": "attacker"})),
        flood(Rpc("Users/Details", {"options": {"login_name": "attacker"}}), shows="attacker"),
        Row(
            Rpc("Permissions/Check", lambda _: {"permission": "$consume", "stream": "team-1", "group": text(60_000)}),
            "a name of 60 kB",
            count=8,
        ),
        stalled(Rpc("Monitoring/Stats"), "at the shortest period", 1_000, "proc-id"),
        # Credentials. The throttles of passwords stay, so these rows use the account `victim`, and come last.
        heavy(
            Rpc("StreamsService/AppendRecords", lambda _: most_records()),
            "no credentials",
            32,
            caller=None,
            expect="PERMISSION_DENIED",
        ),
        flood(
            Rpc("Events/GetConventions", headers={"authorization": "Bearer a.b.c"}),
            what="a bad token",
            count=3_000,
            caller=None,
            expect="UNAUTHENTICATED",
            audit_events=100,
        ),
        flood(Rpc("Logs/Level"), what="denied 3,000 times", count=3_000, expect="PERMISSION_DENIED", audit_events=100),
        heavy(Page("POST /sign-in", f"login=victim&password={PASSWORD}"), "new sessions", 200, caller=None),
        heavy(Rpc("Users/ChangePassword", change_password), "two hashes each", 20, at_once=1, caller="victim"),
        # The throttle releases all 200 threads at once, and each begins a TLS handshake. Their side of that would take
        # nearly all CPU time from the node and the other account.
        heavy(Page("POST /sign-in", wrong_password), "wrong passwords", 500, caller=None, expect="401", niceness=19),
    ],
)


def too_many_tags(_):
    """At a reduced size, this must still exceed the limit on the cost of an append."""
    count = max(scaled(100_000), 15_000)
    return appended("s-1", [proposed("1", most_tags(number)) for number in range(count)])


def indexed_batch(count, metadata):
    """One append of small events. `metadata` is a function of the event's number."""
    return Rpc("Streams/BatchAppend", lambda _: batch([proposed("1", metadata(n)) for n in range(scaled(count))]))


def most_tags(number):
    """Each tag is short and new, so that it starts an index of its own."""
    return {"$tags": [f"{number:x}.{tag:x}" for tag in range(32)]}


def unfinished_append(number):
    return [*appended(f"s-{number}", [proposed(text(1_000_000)) for _ in range(32)]), SILENCE]


def unfinished_batches(_):
    return [*(batch(proposed(text(1_000_000)), is_final=piece == 0) for piece in range(100)), SILENCE]


@functools.cache
def most_records():
    records = [record(f"s-{number % 1_000}", "1") for number in range(scaled(50_000))]
    return protos.encode(protos.request_type("StreamsService/AppendRecords"), {"records": records})


def large_session(_):
    return [{"stream": stream, "records": record(stream, text(LARGE))} for stream in ("s-1", "s-2")]


def http_events(number):
    events = [{"stream": f"h-{number}-{n % 1_000}", "type": "T", "data": 1} for n in range(scaled(10_000))]
    return json.dumps({"events": events})


def inline(number):
    operations = {f"field{n}": {"set": f"/data/field{n}"} for n in range(8)}
    definition = json.dumps({"inline": {"category": "inline", "on": {"T": operations}}})
    return Row(projection(f"inline{number}", definition), caller="admin")


APPENDS = Scene(
    "appends",
    setup=[inline(number) for number in range(4)],
    rows=[
        heavy(append("s-1", lambda: [text(LARGE)] * 2), "32 MB in one", 1),
        heavy(append("s-{}", lambda: [text(LARGE)]), "16 MB each", 32),
        heavy(Rpc("Streams/Append", unfinished_append), "32 MB, never finished", 16, unread=True, expect=OPEN),
        heavy(append("s-{}", lambda: [text(4_000_000)]), "4 MB each", 72, at_once=12, memory_mib=WRITE_CACHES_MIB),
        Row(
            Rpc("Streams/Append", too_many_tags),
            "100,000 events with 32 tags",
            expect="INVALID_ARGUMENT",
            shows="too many tags",
        ),
        # These three have nearly the highest cost that an append may have.
        heavy(indexed_batch(3_870, most_tags), "3,870 events with 32 tags", 4),
        heavy(indexed_batch(63_900, lambda n: {"$tags": [f"{n:x}"]}), "63,900 events with a tag", 1),
        heavy(indexed_batch(42_600, lambda n: {"$correlationId": f"{n:x}"}), "42,600 correlation ids", 1),
        heavy(
            append("inline-1", lambda: [f'{{"padding":{numbers(LARGE - 200)},"field7":1}}']),
            "16 MB through 4 inline projections",
            1,
        ),
        heavy(
            Rpc("Streams/BatchAppend", lambda _: batch([proposed("1") for _ in range(scaled(100_000))])),
            "100,000 events in one",
            1,
        ),
        heavy(Rpc("Streams/BatchAppend", unfinished_batches), "100 MB, never final", 4, unread=True),
        heavy(Rpc("StreamsService/AppendRecords", lambda _: {"records": record("s-1", text(LARGE))}), "16 MB each", 32),
        heavy(Rpc("StreamsService/AppendRecords", lambda _: most_records()), "50,000 events in 1,000 streams", 16),
        heavy(Rpc("StreamsService/AppendSession", large_session), "32 MB each", 8),
        heavy(Rpc("Events/Append", lambda _: {"events": event("s-1", text(LARGE))}), "16 MB each", 32),
        heavy(Http("POST /api/streams/{name=s-1}", lambda _: f'{{"type":"T","data":{text(LARGE)}}}'), "16 MB each", 16),
        heavy(Http("POST /api/append", http_events), "10,000 events in 1,000 streams", 16),
        heavy(Page("POST /actions/append", lambda _: f"stream=s-1&type=T&data={numbers(MIB - 4_096)}"), "1 MiB", 16),
    ],
)

SMALL_BUDGET = Scene(
    "small-budget",
    setup=[],
    settings=("append_bytes_max=1048576",),
    rows=[
        Row(
            Rpc("Streams/BatchAppend", lambda _: batch([proposed("1" * 40) for _ in range(20_000)])),
            "20,000 events of 40 bytes within a limit of 1 MiB",
        )
    ],
)


def with_padding(rpc, message, size=LARGE):
    """Encodes a request, and adds an unknown field."""
    return protos.encode(protos.request_type(rpc), message) + protos.delimited(1_000, bytes(scaled(size)))


def overwritten(rpc, discarded, message):
    """Encodes two requests as one, in which the strings of the second replace those of the first."""
    return b"".join(protos.encode(protos.request_type(rpc), part) for part in (discarded, message))


def padded_events(_):
    options, *events = appended("s-1", [proposed("1") for _ in range(32)])
    return [options, *(with_padding("Streams/Append", message) for message in events)]


def padded_batch(_):
    return [with_padding("Streams/BatchAppend", batch([proposed("1")])), SILENCE]


def batch_with_long_name(_):
    return [batch([proposed("1")]) | {"options": named("s" * scaled(LARGE)) | {"any": {}}}, SILENCE]


def padded_acknowledgement(_):
    options, _ = consume("team-1", "idle").messages
    return [options, with_padding("PersistentSubscriptions/Read", {"ack": {}}, 4_000_000), SILENCE]


def overwritten_session(_):
    discarded = {"stream": text(LARGE)}
    messages = [{"stream": f"s-{number}", "records": record("", "1")} for number in range(32)]
    return [overwritten("StreamsService/AppendSession", discarded, message) for message in messages]


def overwritten_filter(_):
    return overwritten("Streams/Read", read(regex=text(LARGE)).messages, read(live=True, regex="team").messages)


def overwritten_watch(_):
    return overwritten("Events/Watch", {"stream": text(4_000_000)}, {"stream": "team-1"})


def long_point_in_time(_):
    return read(f"$at-{'0' * scaled(LARGE)}1@team-1", live=True).messages


def empty_conditions(_):
    """This has 64 kB, and takes 3 MB once it is decoded."""
    return [protos.delimited(2, protos.delimited(3, b"")) * 16_000, SILENCE]


def failing_checks(_):
    checks = [{"stream_state": {"stream": f"{number:x<512}", "expected_state": 5}} for number in range(999)]
    return {"records": record("s-1", "1"), "checks": checks}


def left_open(request, what, count, shows, **options):
    return stalled(request, what, count, shows, pause_seconds=8 / count, examined=count, **options)


# A message is large, but the part of it that a quota counts is small, and the call stays open.
OPEN_CALLS = Scene(
    "open-calls",
    setup=[Row(append("team-1", ["{}"])), Row(group("Create", "team-1", "idle"))],
    rows=[
        heavy(Rpc("Streams/Append", padded_events), "32 events of one byte, each padded to 16 MB", 1),
        left_open(Rpc("Streams/BatchAppend", padded_batch), "idle after a message of 16 MB", 32, ""),
        left_open(
            Rpc("Streams/BatchAppend", batch_with_long_name), "a name of 16 MB", 32, "", expect="INVALID_ARGUMENT"
        ),
        left_open(Rpc("PersistentSubscriptions/Read", padded_acknowledgement), "idle after 4 MB", 100, "idle"),
        heavy(Rpc("StreamsService/AppendSession", overwritten_session), "32 names that replace one of 16 MB", 1),
        left_open(Rpc("Streams/Read", overwritten_filter), "a filter that replaces one of 16 MB", 32, "team-1"),
        left_open(Rpc("Events/Watch", overwritten_watch), "a name that replaces one of 4 MB", 100, "team-1"),
        left_open(Rpc("Streams/Read", long_point_in_time), "a point in time of 16 MB", 32, "team-1"),
        left_open(Rpc("v1.Projections/Select", empty_conditions), "never finished", 200, "", caller=None, expect=OPEN),
        heavy(Rpc("StreamsService/AppendRecords", failing_checks), "999 conflicts", 16, expect="FAILED_PRECONDITION"),
    ],
)


def due_timers(number):
    due = json.dumps({"$due": "2020-01-01T00:00:00Z"})
    return {"events": [event(f"$timer-s-{number}@{name}", text(1_000), metadata=due) for name in range(scaled(500))]}


ALTERNATIVES = {"anyOf": [{"items": {"type": kind}} for kind in ("string", "object", "null")]}


def small_objects(chains, depth):
    """An append of the JSON that takes the most memory for its length."""
    chain = '{"":' * depth + "0" + "}" * depth
    data = "[" + ",".join([chain] * chains) + "]"
    return Rpc("Events/Append", lambda _: {"events": event("s-1", data, type="Checked")})


SCHEMAS_AND_TIMERS = Scene(
    "schemas-and-timers",
    setup=[write("$schemas", "$schemas", {"types": {"Checked": {"enforce": "reject", "schema": ALTERNATIVES}}})],
    rows=[
        *(
            heavy(
                Rpc("Events/Append", lambda _, size=size: {"events": event("s-1", numbers(size), type="Checked")}),
                f"{size:,} bytes of numbers that match no alternative of a schema",
                16,
                expect="INVALID_ARGUMENT",
                shows="schema",
            )
            for size in (8_000, 2_000_000)
        ),
        heavy(small_objects(500, 100), "50,000 objects that match a schema", 16),
        heavy(
            small_objects(10_000, 100),
            "a million objects for a type with a schema",
            16,
            expect="INVALID_ARGUMENT",
            shows="values",
        ),
        heavy(Rpc("Events/Append", due_timers), "500 timers that are due at once", 20),
    ],
)

LARGE_METADATA = {"$correlationId": "flow", "$tags": ["large"]}
SCAN_ALL_FIELDS = list(range(1, 14))
FOLLOW = {"accept": "text/event-stream"}


def locate_by_time(_):
    return {"at": {"time": time.time_ns() // 100}, "stream": "team-1"}


LARGE_EVENTS = Scene(
    "large-events",
    setup=[
        Row(Rpc("Events/Append", {"events": event("oldest-1", id=OLDEST_ID)})),
        *[Row(append("team-1", lambda: [text(LARGE)], LARGE_METADATA))] * 4,
        # These are no JSON, so the HTTP API sends them as base64.
        *[Row(append("binary-1", lambda: [os.urandom(scaled(LARGE))]))] * 4,
        Row(append("medium-1", lambda: [text(60_000)] * 300)),
        Row(group("Create", "team-1", "large", timeout_ms=1_000)),
        Row(Rpc("Events/Append", lambda _: {"events": event("newest-1", text(LARGE), id=NEWEST_ID)})),
    ],
    rows=[
        stalled(read("team-1"), "16 MB events", 64, "team-1", cpu_seconds=REREADING),
        heavy(read("team-1"), "16 MB events at full speed", 32, shows="flow", cpu_seconds=REREADING),
        stalled(read("medium-1"), "60 kB events", 1_000, "application/json"),
        stalled(read("team-1", live=True), "subscribed to 16 MB events", 64, "flow", cpu_seconds=REREADING),
        heavy(Rpc("Events/Read", {"query": {"items": {"tags": "large"}}}), "16 MB events by tag", 8, shows="flow"),
        stalled(Rpc("Events/Watch", {"stream": "team-1"}), "16 MB events", 64, "flow", cpu_seconds=REREADING),
        stalled(
            Rpc("Events/Scan", {"streams": "team-1", "fields": SCAN_ALL_FIELDS}),
            "16 MB events",
            64,
            "flow",
            cpu_seconds=REREADING,
        ),
        heavy(
            Rpc("Events/Append", {"events": [event("newest-1", id=NEWEST_ID)] * 1_000}),
            "repeats a 16 MB event",
            4,
            expect="INVALID_ARGUMENT",
            shows="already used",
        ),
        heavy(Rpc("Events/Find", {"id": ABSENT_ID}), "among 16 MB events", 32, cpu_seconds=REREADING),
        heavy(Rpc("Events/Locate", locate_by_time), "among 16 MB events", 32),
        heavy(Rpc("Events/Search", {"prefix": "team-", "limit": 9}), "a last event of 16 MB", 32, shows="team-1"),
        # The group may choose any consumers, and the others wait until those read.
        stalled(consume("team-1", "large"), "16 MB events", 32, "flow", examined=32),
        stalled(
            Http("GET /api/subscribe?stream=binary-1&from=start"), "16 MB events", 32, "binary-1", cpu_seconds=REREADING
        ),
        stalled(Http("GET /api/streams/{name=binary-1}"), "16 MB events", 32, "binary-1", cpu_seconds=REREADING),
        heavy(Http("GET /api/all?category=binary&format=csv"), "16 MB events", 4, shows="binary-1"),
        heavy(Http("GET /api/events?stream=binary-1"), "16 MB events", 8, shows="binary-1"),
        heavy(Http(f"GET /api/events/{{id={OLDEST_ID}}}"), "among 16 MB events", 8),
        heavy(Http("POST /api/query", '{"items":[{"tags":["large"]}]}'), "16 MB events", 8, shows="team-1"),
        heavy(Page("GET /streams/{name=team-1}/{revision=0}"), "16 MB events", 32, shows="flow", cpu_seconds=REREADING),
        heavy(Page("GET /streams/{name=team-1}"), "16 MB events", 4, shows="team-1"),
        heavy(Page("GET /streams/{name=binary-1}/events.csv"), "16 MB events", 4, shows="binary-1"),
        heavy(Page("GET /events?stream=team-1"), "16 MB events", 4, shows="/streams/team-1"),
        heavy(Page("GET /events.csv?stream=binary-1"), "16 MB events", 4, shows="binary-1"),
        heavy(Page(f"GET /events/{{id={OLDEST_ID}}}"), "among 16 MB events", 4),
        heavy(Page(f"GET /events/{{id={NEWEST_ID}}}/{{part=event.json}}"), "16 MB", 8, shows="newest-1"),
        heavy(Page("GET /correlations/{id=flow}"), "16 MB events", 4, shows="team-1"),
        heavy(Page("GET /correlations/{id=flow}/flow.svg"), "16 MB events", 4, shows="team-1"),
        heavy(Page("GET /events?log=true&text=absent"), "a search in 16 MB events", 4),
        heavy(Page("GET /events.csv?log=true&prefix=binary-"), "a log with 16 MB events", 4, shows="binary-1"),
        heavy(Page(f"GET /search?q={ABSENT_ID}"), "among 16 MB events", 4),
        heavy(Rpc("Events/Search", {"types": True, "limit": 9}), "types of 16 MB events", 32, shows="T"),
        heavy(Page("GET /catalog?type=T"), "16 MB events", 4, shows="above 1 MiB"),
        heavy(Page("GET /streams"), "last events of 16 MB", 4, shows="team"),
        heavy(form("metadata", 'stream=team-1&metadata={"a":1}'), "of 16 MB events", 4, at_once=1),
        # These hide the events.
        heavy(form("truncate", "stream=team-1&keep=1"), "16 MB events", 1),
        heavy(form("delete", "stream=binary-1"), "16 MB events", 1),
        heavy(form("tombstone", "stream=team-1"), "16 MB events", 1),
    ],
)


def mixed(request, count=1, **options):
    return heavy(request, "16 MB events between small ones", count, caller="bystander", **options)


SMALL_EVENTS = Row(append("other-1", ["{}"] * 161), caller="bystander")
LARGE_EVENT = Row(append("other-1", lambda: [text(LARGE)], LARGE_METADATA), caller="bystander")

# The sizes of the first events say nothing about that of the next, in either direction.
MIXED_SIZES = Scene(
    "mixed-sizes",
    setup=[SMALL_EVENTS, *[LARGE_EVENT] * 30, SMALL_EVENTS],
    rows=[
        mixed(read("other-1"), shows="flow"),
        mixed(Rpc("Events/Scan", {"streams": "other-1", "fields": SCAN_ALL_FIELDS}), shows="flow"),
        mixed(Page("GET /streams/{name=other-1}/events.csv"), shows="other-1", cpu_seconds=REREADING),
        # The job runs while the response is left unread.
        mixed(Rpc("Erasures/Start", ERASE | OWN_ERASURE), unread=True, cpu_seconds=REREADING),
    ],
)


def with_metadata(prefix, document):
    """Writes the metadata of 100 streams."""

    def message(number):
        names = (f"$${prefix}-{number * 100 + n}" for n in range(100))
        return {"records": [record(name, json.dumps(document), "$metadata") for name in names]}

    return Rpc("StreamsService/AppendRecords", message)


WIDE_STREAMS = [f"other-wide-{number}" for number in range(20)]
WIDE_SCRIPT = f"fromStreams({json.dumps(WIDE_STREAMS)}).when({{$any: () => ({{seen: true}})}})"
DELETED = {"$tb": 2**63 - 1, "pad": "x" * 32_700}
RECREATION = {"records": [record(f"deleted-{number}", "1") for number in range(1_000)]}

# A small request meets something large in each of many streams.
WIDE_REQUESTS = Scene(
    "wide",
    setup=[
        Row(append("other-wide-{}", ["{}"], {"$correlationId": "x" * LARGE}), count=20, caller="bystander"),
        Row(with_metadata("deleted", DELETED), count=10),
    ],
    rows=[
        heavy(
            Rpc("v1.Projections/Query", {"script": WIDE_SCRIPT}),
            "20 streams with an event of 16 MB",
            1,
            caller="bystander",
            shows="seen",
        ),
        heavy(
            Rpc("Erasures/Preview", lambda _: ERASE | {"streams": WIDE_STREAMS[: scaled(20)]}),
            "20 correlation ids of 16 MB",
            1,
            caller="bystander",
            shows="other-wide-0",
        ),
        heavy(Rpc("StreamsService/AppendRecords", RECREATION), "recreates 1,000 streams with the largest metadata", 1),
        heavy(
            with_metadata("acl", {"$acl": {"$r": ["a"] * 500}}),
            "20,000 of the longest ACLs",
            200,
            at_once=1,
            memory_mib=WRITE_CACHES_MIB,
            cpu_seconds=REREADING,
        ),
    ],
)


def streams(prefix):
    def message(number):
        return {"records": [record(f"{prefix}-{number}-{n}", "1") for n in range(1_000)]}

    return Rpc("StreamsService/AppendRecords", message)


def tagged(_):
    return {"events": [event("tagged-1", tags=alternating_tags(number)) for number in range(2_000)]}


def conditional(items):
    """Each item takes a lookup for each of the 10,000 tagged events, and a condition may take 100,000."""
    checks = [{"stream": f"checked-{number}", "expected": -1} for number in range(999)]
    condition = {"fail_if_events_match": {"items": COSTLY_QUERY["items"][:items]}}
    return Rpc("Events/Append", lambda _: {"events": event("s-1"), "checks": checks, "condition": condition})


def deletion(rpc):
    return Rpc(rpc, lambda n: {"options": named(f"{LONG_PREFIX}-0-{n}") | {"any": {}}})


LONG_PREFIX = "a" * 490
# A page of these names is just too small to be charged as a large response.
SHORT_PREFIX = "b" * 18

MANY_STREAMS = Scene(
    "many-streams",
    setup=[
        Row(streams(LONG_PREFIX), count=5),
        Row(streams(SHORT_PREFIX), count=10),
        Row(Rpc("Events/Append", tagged), count=5),
    ],
    rows=[
        stalled(read(live=True, regex=COSTLY_REGEX), "subscribed with a costly filter", 100, ""),
        heavy(read(regex=LOOKING_REGEX), "with 140 look-aheads", 200, expect="INVALID_ARGUMENT", shows="many steps"),
        heavy(Rpc("Events/Search", {"contains": "z", "limit": 1_000}), "without a match", 200),
        stalled(Rpc("Cluster/ListStreams", {"prefix": "b", "limit": 10_000}), "10,000 names", 600, SHORT_PREFIX),
        heavy(Rpc("Events/Read", {"query": COSTLY_QUERY}), "64 items that never match", 8, cpu_seconds=REREADING),
        heavy(conditional(9), "999 checks and 9 items that never match", 4),
        heavy(conditional(64), "64 items that never match", 4, expect="INVALID_ARGUMENT", shows="index lookups"),
        heavy(
            Rpc("Events/Scan", {"streams": [f"{SHORT_PREFIX}-0-{n}" for n in range(1_000)], "fields": SCAN_ALL_FIELDS}),
            "1,000 streams",
            64,
            shows=SHORT_PREFIX,
        ),
        heavy(Page("GET /catalog"), "1,000 long names", 32, shows="attacker"),
        stalled(Page("GET /", headers=FOLLOW), "live updates", 64, "event: page"),
        flood(deletion("Streams/Delete"), what="long names", count=1_000),
        flood(deletion("Streams/Tombstone"), what="long names", count=1_000),
    ],
)

ENDLESS = "fromCategory('flat').when({T() { for (;;) {} }})"
NESTED_PAGE = {"name": "team-nested", "limit": 1_000}
SORTED = {"name": "team-flat", "order": {"column": "s"}, "limit": 10_000, "with_state": True, "all_columns": True}


def nested_state():
    """A state of 500 kB: 250,000 numbers inside 60 lists."""
    return ['{"n":1,"a":' + "[" * 59 + numbers(500_000) + "]" * 59 + "}"]


def flat_states(number):
    return {"records": [record(f"flat-{number}-{n}", f'{{"n":{n},"s":"{new_id() * 9}"}}') for n in range(1_000)]}


STATES = Scene(
    "states",
    setup=[
        *(Row(append(f"nested-{number}", nested_state)) for number in range(10)),
        Row(Rpc("StreamsService/AppendRecords", flat_states), count=10),
        Row(append("flat-last", ["{}"])),
        copied_states("team-nested", "nested"),
        copied_states("team-flat", "flat"),
        caught_up("team-nested", "nested-9"),
        caught_up("team-flat", "flat-last"),
    ],
    rows=[
        heavy(on_projection("State", "team-nested", partition="nested-1"), "500 kB, nested", 8),
        heavy(on_projection("Result", "team-nested", partition="nested-1"), "500 kB, nested", 8),
        stalled(Rpc("v1.Projections/Partitions", NESTED_PAGE), "pages of 4 MB", 100, "[[["),
        stalled(Rpc("v1.Projections/Select", SORTED), "10,000 states sorted in memory", 600, "flat-"),
        heavy(Rpc("v1.Projections/Query", {"name": "team-nested"}), "states of 500 kB", 8, shows="[[["),
        heavy(Http("GET /api/projections/{name=team-nested}/state?partition=nested-1"), "500 kB", 32, shows="[[["),
        stalled(Http("GET /api/projections/{name=team-nested}/states"), "pages of 4 MB", 32, "[[["),
        heavy(Page("GET /projections/{name=team-nested}/state?partition=nested-1"), "500 kB", 32, shows="nested-1"),
        heavy(Page("GET /projections/{name=team-nested}/states"), "states of 500 kB", 32, shows="nested-1"),
        heavy(Page("GET /projections/{name=team-flat}/states.csv?where=n%3E%3D0"), "10,000 states", 8, shows="flat-"),
        heavy(projection("team-endless{}", ENDLESS), "endless scripts", 8, unread=True),
    ],
)

FAULTY = "fromStream('team-1').when({T() { throw 'always' }})"
OWN = {"name": "team-0"}


def with_script(rpc, **fields):
    return Rpc(rpc, lambda _: fields | {"script": largest_script()})


def script_form(action, name):
    return Page(f"POST /actions/{action}", lambda n: f"name={name.format(n)}&script={largest_script()}")


TEAMS = Scene(
    "teams",
    setup=[
        Row(append("team-1", ["{}"] * 1_000)),
        Row(group("Create", "team-1", "g0")),
        Row(group("Create", "team-1", "old{}"), count=10),
        Row(projection("team-0", largest_script)),
        Row(projection("team-idle", COLUMNS + SCRIPT)),
        # Each row that uses up the state of a projection has its own, so that it can run alone.
        *(Row(projection(f"team-faulty{n}", FAULTY)) for n in range(6)),
        *(Row(on_projection("Statistics", f"team-faulty{n}"), shows="Faulted") for n in range(6)),
        *(Row(projection(f"team-slow{n}", SCRIPT)) for n in range(2)),
        *(Row(Rpc("v1.Projections/Rebuild", {"name": f"team-slow{n}", "events_per_second": 1})) for n in range(2)),
    ],
    rows=[
        heavy(
            group("Create", "team-1", "many{}"), "999 groups", 999, at_once=8, spares=group("Create", "other-1", "g")
        ),
        flood(group("Update", "team-1", "g0"), at_once=1, cpu_seconds=HEAVY),
        flood(on_group("GetInfo", "g0"), shows="g0"),
        flood(Rpc("PersistentSubscriptions/List", {"options": {"list_all_subscriptions": {}}}), shows="g0"),
        flood(on_group("ReplayParked", "g0", no_limit={}), at_once=1),
        flood(on_group("TruncateParked", "g0", no_limit={}), at_once=1),
        flood(Page("GET /groups"), count=16, shows="g0"),
        flood(Page("GET /groups/{source=team-1}/{name=g0}"), count=16, shows="g0"),
        Row(form("replay", "source=team-1&group=g0"), count=8, at_once=1),
        Row(form("drop", "source=team-1&group=g0"), count=8, at_once=1),
        Row(form("group-settings", "source=team-1&group=g0&retries=3")),
        heavy(on_group("Delete", "old{}"), "repeated", 10, at_once=1),
        heavy(
            Rpc(
                "projections.Projections/Update",
                lambda n: {"options": OWN | {"query": largest_script(n + 1), "no_emit_options": {}}},
            ),
            "a script of 1 MiB",
            8,
            at_once=1,
        ),
        heavy(with_script("v1.Projections/UpdateAs", run_as="attacker", **OWN), "a script of 1 MiB", 8, at_once=1),
        heavy(with_script("v1.Projections/CreateAs", run_as="attacker", continuous={"name": "team-as"}), "1 MiB", 1),
        heavy(script_form("create-projection", "team-form{}"), "a script of 1 MiB", 2),
        heavy(script_form("edit-projection", "team-0"), "a script of 1 MiB", 1),
        heavy(Rpc("v1.Projections/Versions", OWN), "scripts of 1 MiB", 100, shows="const table"),
        heavy(Page("GET /projections/{name=team-0}"), "scripts of 1 MiB", 16, shows="team-0"),
        heavy(with_script("v1.Projections/Rebuild", events_per_second=1, **OWN), "a script of 1 MiB", 1),
        flood(Rpc("v1.Projections/ConfirmRebuild", {"name": "team-idle", "generation": 1})),
        Row(form("confirm-rebuild", "name=team-idle&generation=1"), count=8),
        Row(Rpc("v1.Projections/CancelRebuild", {"name": "team-slow0"})),
        Row(form("cancel-rebuild", "name=team-slow1")),
        flood(on_projection("Reset"), count=20, at_once=1, cpu_seconds=HEAVY),
        flood(on_projection("Disable"), count=20, at_once=1),
        flood(on_projection("Enable"), count=20, at_once=1),
        Row(form("reset-projection", "name=team-0")),
        Row(form("disable-projection", "name=team-0")),
        Row(form("enable-projection", "name=team-0")),
        flood(Rpc("v1.Projections/Wait", {"names": ["team-idle"] * 16, "position": 1})),
        flood(Rpc("v1.Projections/Describe", OWN)),
        flood(Rpc("v1.Projections/Failed", {"name": "team-faulty0"})),
        Row(Rpc("v1.Projections/Retry", {"name": "team-faulty0"})),
        Row(form("retry", "name=team-faulty1")),
        Row(Rpc("v1.Projections/Skip", {"name": "team-faulty2"})),
        Row(form("skip", "name=team-faulty3")),
        Row(form("delete-projection", "name=team-faulty4")),
        Row(on_projection("Delete", "team-faulty5")),
        heavy(projection("team-large{}", largest_script), "scripts of 1 MiB", 8),
        heavy(
            projection("team-many{}", COLUMNS + SCRIPT),
            "999 projections",
            999,
            at_once=8,
            spares=projection("other-1", "fromStream('other-1').when({})"),
            cpu_seconds=REREADING,
        ),
        flood(Rpc("projections.Projections/Statistics", {"options": {"all": {}}}), shows="team-idle"),
        flood(Rpc("v1.Projections/Tables"), shows="team-idle"),
        flood(Page("GET /projections"), count=16, shows="team-idle"),
    ],
)

TIMEOUT = "SET statement_timeout = '2s';"
ENDLESS_SQL = "SELECT sum(n) FROM generate_series(1, 1e15::int8) AS n"
WIDE = "SELECT " + ", ".join(f"1 AS c{column}" for column in range(1_000))
ALL_EVENTS = "SELECT stream, data FROM events"
SERIES = "SELECT n FROM generate_series(1, 1e9::int8) AS n"
CURSORS = "BEGIN;" + "".join(f"DECLARE c{number} CURSOR FOR {SERIES};" for number in range(64))
LARGE_RESULT = "SELECT repeat('x', 2000) FROM generate_series(1, 500000)"


def startup(kind, code, body=b""):
    return Sql(f"startup {kind}", lambda _: sql_message("", struct.pack("!HH", 1234, code), body) + b"\xff" * 4)


SQL = Scene(
    "sql",
    has_sql=True,
    setup=[Row(append("medium-1", lambda: [text(60_000)] * 300)), Row(append("large-1", lambda: [text(LARGE)]))],
    rows=[
        *(flood(SqlHttp(f"GET {path}"), caller=None) for path in ("/livez", "/readyz", "/metrics")),
        sql_row(startup("Tls", 5679), "then an invalid length", 200, expect="54000", shows="N"),
        sql_row(startup("Gss", 5680), "then an invalid length", 200, expect="54000", shows="N"),
        sql_row(startup("Cancel", 5678, b"\0" * 8), "a wrong key", 200, expect=CLOSED),
        sql_row(Sql("message Q", lambda _: sql_message("Q", "x" * 4 * LARGE)), "64 MB", expect="54000"),
        sql_row(messages("P", lambda n: parse(WIDE, f"s{n}"), 20), "1,000 columns each"),
        sql_row(messages("B", lambda n: bind(b"x" * 1_000_000, portal=f"p{n}"), 64, parse("SELECT $1")), "1 MB each"),
        sql_row(messages("D", lambda _: sql_message("D", b"S\0"), 2_000, parse(WIDE)), "1,000 columns", shows="c999"),
        sql_row(
            messages("E", lambda _: sql_message("E", "", struct.pack("!i", 100)), 5_000, parse(LARGE_RESULT) + bind()),
            "1 GB, unread",
            unread=True,
            shows="xxx",
        ),
        sql_row(messages("C", lambda _: sql_message("C", b"Sname\0"), 100_000), "100,000 times"),
        sql_row(messages("S", lambda _: sql_message("S"), 100_000), "100,000 times"),
        sql_row(messages("H", lambda _: sql_message("H"), 100_000), "100,000 times"),
        sql_row(Sql("message X", lambda _: sql_message("S")), "a process for each login", 50, at_once=4),
        sql_row(statement("Query", TIMEOUT + ENDLESS_SQL), "endless", 8, expect="57014"),
        sql_row(statement("Query", ALL_EVENTS), "all events, unread", 8, unread=True, shows="medium-1"),
        sql_row(statement("Copy", f"COPY ({ALL_EVENTS}) TO STDOUT"), "all events", shows="large-1"),
        sql_row(statement("Declare", CURSORS), "64 cursors", 4),
        sql_row(
            Sql(
                "statement Fetch",
                lambda _: sql_message("Q", CURSORS + "".join(f"FETCH c{n};" for n in range(scaled(64)))),
            ),
            "64 running cursors",
            shows="FETCH 1",
        ),
        sql_row(statement("Move", f"BEGIN; DECLARE c CURSOR FOR {ALL_EVENTS}; MOVE ALL c"), "all events", shows="MOVE"),
        sql_row(statement("Close", f"{CURSORS} CLOSE ALL"), "64 cursors", shows="CLOSE"),
        sql_row(statements("Prepare", "PREPARE p{0} AS SELECT 1", fill=20_000), "repeated", shows="PREPARE"),
        sql_row(
            statements("Execute", "EXECUTE p", "PREPARE p AS SELECT count(*) FROM events;", fill=1_000),
            "100 scans",
            shows="SELECT 1",
        ),
        *(
            sql_row(statements(kind, each, before), "repeated", shows=tag)
            for kind, each, before, tag in [
                ("Deallocate", "DEALLOCATE ALL", "", "DEALLOCATE"),
                ("Begin", "BEGIN", "", "BEGIN"),
                ("Commit", "COMMIT", "", "COMMIT"),
                ("Rollback", "ROLLBACK", "", "ROLLBACK"),
                ("Savepoint", "SAVEPOINT s{0}", "BEGIN;", "SAVEPOINT"),
                ("Release", "SAVEPOINT s; RELEASE s", "BEGIN;", "RELEASE"),
                ("RollbackTo", "ROLLBACK TO s", "BEGIN; SAVEPOINT s;", "ROLLBACK"),
                ("Set", "SET application_name = 'n{0}'", "", "SET"),
                ("Reset", "RESET ALL", "", "RESET"),
                ("Show", "SHOW ALL", "", "SHOW"),
                ("DiscardAll", "DISCARD ALL", "", "DISCARD"),
                ("NoEffect", "UNLISTEN *", "", "UNLISTEN"),
            ]
        ),
        sql_row(Sql("statement Empty", lambda _: parse(" " * 1_000_000) + sql_message("S")), "1 MB of spaces"),
        stalled(Http("POST /api/sql", json.dumps({"statement": LARGE_RESULT})), "8 MiB each", 16, "xxx"),
        heavy(Page("POST /sql", f"q={LARGE_RESULT}"), "8 MiB each", 8, shows="xxx"),
        flood(Page("GET /sql"), count=8, shows="events"),
        # These use up the sessions and the attempts of an account, so they come last.
        sql_row(Sql("startup Login", lambda _: sql_login("attacker", PASSWORD)), "idle sessions", 40, unread=True),
        sql_row(
            Sql("startup Login", lambda n: sql_login("victim", f"{n:x<1000}")), "wrong passwords", 200, expect="28P01"
        ),
    ],
)

SCENES = [
    DENIED,
    ERASURES,
    SMALL,
    APPENDS,
    SMALL_BUDGET,
    OPEN_CALLS,
    SCHEMAS_AND_TIMERS,
    LARGE_EVENTS,
    MIXED_SIZES,
    WIDE_REQUESTS,
    MANY_STREAMS,
    STATES,
    TEAMS,
    SQL,
]

if __name__ == "__main__":
    print("\n".join(sorted({row.request.entry_point() for scene in SCENES for row in scene.rows})))
