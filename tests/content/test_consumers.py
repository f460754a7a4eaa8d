"""Projections and consumer groups."""

import json

import corpus
from corpus import INDEX
from support import assert_has_lines, assert_same_bytes

# It only looks at the raw strings, so no event can fail.
COUNTING = f"""
fromCategory("{corpus.CATEGORY}").when({{
  $init: () => ({{ events: 0 }}),
  $any: (state, event) => ({{ events: state.events + 1, last: event.eventId }}),
}});
"""

# It puts the content into its states, its columns and the events that it emits. A failure takes time, so it leaves
# out the reserved keys that mean nothing in an emitted event.
COPYING = f"""
options({{ onError: "skip", columns: {{ a: ["text", "/data/a"] }}, indexes: [["a"]] }});
fromCategory("{corpus.CATEGORY}").foreachStream().when({{
  $any(state, event) {{
    if (/^{{"[$](?!correlationId|causedBy)/.test(event.metadataRaw)) return state;
    const metadata = event.metadata ?? {{}};
    emit("copy-1", "Copied", {{ of: event.eventId, data: event.data }}, metadata);
    linkTo("copy-links", event);
    const isEmpty = event.bodyRaw === "{{}}";
    return {{ data: isEmpty ? state.data : event.data, metadata, polluted: {{}}.polluted }};
  }},
}}).outputState();
"""


def state_at_sentinel(nodes, written, projection, **parameters):
    """Waits until a projection has passed the sentinel, and returns a state."""

    def state():
        path = f"/api/projections/{projection}/state"
        response = nodes.request(path, minPosition=written.sentinel.position, **parameters)
        return response.status != 503 and response

    return json.loads(nodes.wait_until(state, f"{projection} has reached the sentinel").ok())["state"]


def test_an_inline_projection(nodes, written):
    assert state_at_sentinel(nodes, written, "inline", partition="healthy-sentinel") == {"events": 1}


def test_a_projection_that_counts(nodes, admin, written):
    nodes.annals("projection", "create", "counting", "--file", "-", stdin=COUNTING.encode())
    state = state_at_sentinel(nodes, written, "counting")
    # A projection passes over an event whose data is marked as JSON, but is not.
    folded = [event for event in written.events if event.is_json or event.data == b"{}"]
    assert state == {"events": len(folded), "last": str(written.sentinel.id)}, state
    assert "history warning" in admin.official.get_projection_statistics("counting").state_reason


def test_a_projection_that_copies_the_content(nodes, admin, page, written):
    nodes.annals("projection", "create", "copying", "--emit", "--file", "-", stdin=COPYING.encode())
    state = state_at_sentinel(nodes, written, "copying", partition=written.sentinel.stream)
    assert state["data"] == {"a": "healthy-sentinel"} and "polluted" not in state, state
    [last] = admin.read("copy-1", backwards=True, limit=1).events
    assert json.loads(last.data)["of"] == str(written.sentinel.id), "the sentinel was not copied"

    # The states are hostile now too.
    assert b"healthy-sentinel" in nodes.request("/api/projections/copying/states").ok()
    rows = admin.select("copying", allow_incomplete=True).rows
    assert written.sentinel.stream in [row.partition for row in rows], "a select lacks the sentinel"
    for path in ("/projections/copying", "/projections/copying/states", "/projections/inline/states"):
        page(path)
    for output in ("table", "json"):
        for command in ("show", "parked ls", "state --all", "state --rows"):
            nodes.annals("projection", *command.split(), "copying", "-o", output)


def test_states_are_returned_unchanged(nodes, admin, written):
    script = f'fromStream("{corpus.CATEGORY}-raw-value").when({{ $any: (s, e) => (s.data ? s : {{ data: e.data }}) }});'
    nodes.annals("projection", "create", "first", "--file", "-", stdin=script.encode())
    expected = {"data": {corpus.RAW_VALUE.decode(): "1"}}
    states = {
        "HTTP": state_at_sentinel(nodes, written, "first"),
        "the official client": admin.official.get_projection_state("first").value,
        "projection state": nodes.json("projection", "state", "first"),
        "projection query": nodes.json("projection", "query", "first")["state"],
    }
    assert all(state == expected for state in states.values()), states


def test_a_dry_run_of_a_projection(nodes, written, tmp_path):
    # A dry run ends at the first failure, so this script copies only what is too short to be too deep.
    script = f"""
    fromCategory("{corpus.CATEGORY}").when({{
      $any(state, event) {{
        if (event.bodyRaw === "{{}}" || event.bodyRaw.length > 120) return state;
        emit("copy-1", "Copied", {{ data: event.data }});
        return {{ data: event.data }};
      }},
    }});
    """
    events = tmp_path / "events.ndjson"
    nodes.annals("log", "export", "--to", events)
    test = ("projection", "test", "-", "--events", events, "--limit", 10_000)
    nodes.annals(*test, stdin=script.encode())
    output = nodes.annals(*test, "-o", "json", stdin=script.encode())
    assert b"healthy-sentinel" in output.splitlines()[-1], "the sentinel was not reached"
    assert b'"state":{"data":{"%s":"1"}}' % corpus.RAW_VALUE in output, "a state has changed"


def test_a_group_delivers_parks_and_replays(nodes, admin, page, written):
    # This strategy looks into the metadata of every event.
    nodes.annals("group", "create", INDEX, "group", "--resolve-links", "--strategy", "PinnedByCorrelation")
    received = []
    with admin.official.read_subscription_to_stream("group", INDEX, timeout=60) as subscription:
        for event in subscription:
            received.append(event)
            subscription.nack(event, "park")
            if len(received) == len(written.events):
                break

        def parked():
            return admin.official.get_subscription_info("group", INDEX).parked_message_count

        nodes.wait_until(lambda: parked() == len(written.events), "all events are parked")
    received.sort(key=lambda event: event.commit_position)
    assert_same_bytes(received, written.events)

    page(f"/groups/{INDEX}/group")
    nodes.annals("group", "parked", "ls", INDEX, "group")
    parked_events = nodes.annals("group", "parked", "ls", INDEX, "group", "--limit", 10_000, "-o", "json")
    parked_ids = {json.loads(line)["id"] for line in parked_events.splitlines()}
    assert parked_ids == {str(event.id) for event in written.events}, "the parked events differ"

    nodes.annals("group", "parked", "retry", INDEX, "group")
    replayed = nodes.annals("group", "consume", INDEX, "group", "--limit", len(written.events), "-o", "json")
    assert_has_lines(replayed, written.events)
