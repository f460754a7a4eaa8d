"""Imports and exports while others write: the result is right, or there is an error."""

import base64
import contextlib
import csv
import http.client
import io
import json
import signal
import subprocess
import uuid

import launcher
import pytest
from support import PASSWORD, SERVER, TIMEOUT, Deployment

EXIT_CONFLICT = 4
TOMBSTONE = 2**63 - 1
EXPORTER = "exporter"

# Together these are more than the buffers of the node and of a connection can hold.
LARGE_EVENTS = 32
LARGE = "x" * 900_000

# An ordinary account that may read everything but the streams with this prefix.
CLOSED_PREFIX = "closed"
CLOSED = {"$r": [], "$w": [], "$d": [], "$mr": [], "$mw": []}
POLICIES = {
    "streamPolicies": {"closed": CLOSED, "readable": CLOSED | {"$r": [EXPORTER], "$mr": [EXPORTER]}},
    "streamRules": [{"startsWith": prefix, "policy": "readable"} for prefix in ("$all", "$ce-", "$et-", "$tag-")]
    + [{"startsWith": CLOSED_PREFIX, "policy": "closed"}],
    "defaultStreamRules": {"userStreams": "readable", "systemStreams": "closed"},
}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """Has its own log, because these tests scavenge it."""
    directory = tmp_path_factory.mktemp("races")
    with launcher.Cluster.create(SERVER, directory / "cluster", 1, tls=True) as cluster:
        cluster.start()
        node = Deployment(cluster)
        node.annals("user", "create", EXPORTER, "--password-stdin", stdin=PASSWORD.encode())
        (directory / "policies.json").write_text(json.dumps(POLICIES))
        node.annals("auth", "policy", "apply", directory / "policies.json")
        yield node


@pytest.fixture
def name():
    """Returns a stream name in a category of its own."""
    return f"c{uuid.uuid4().hex}-1"


def line(stream, event_type="Imported", data=None, **fields):
    event = {"stream": stream, "id": str(uuid.uuid4()), "type": event_type, "data": data or {}} | fields
    return json.dumps(event).encode() + b"\n"


def metadata_line(stream, metadata):
    return line(f"$${stream}", "$metadata", metadata)


def append(node, stream):
    node.annals("stream", "append", stream, "--type", "Raced", "--data", "{}")


def set_metadata(node, stream, metadata):
    node.annals("stream", "meta", "set", stream, json.dumps(metadata), "--yes")


def types_in(node, stream):
    output = node.run("stream", "read", stream, "-o", "json").stdout
    return [json.loads(event)["type"] for event in output.splitlines()]


@contextlib.contextmanager
def started(node, *arguments, user="admin"):
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([SERVER, *map(str, arguments)], env=node.environment(user), bufsize=0, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def importing(node, stream, lines, *flags):
    """Yields an import from standard input that has written these lines, the last of which is for the stream."""
    with started(node, "log", "import", "--file", "-", "--no-verify", *flags) as process:
        process.stdin.write(lines)
        node.wait_until(lambda: "Imported" in types_in(node, stream), "the first lines are imported")
        yield process


def finish(process, lines):
    """Returns the exit code and the standard error of an import."""
    _, errors = process.communicate(lines, timeout=TIMEOUT)
    return process.returncode, errors.decode()


HIDING_LINES = {
    "expiry": lambda stream: metadata_line(stream, {"$maxAge": 1}),
    "deletion": lambda stream: metadata_line(stream, {"$tb": TOMBSTONE}),
    "tombstone": lambda stream: line(stream, "$streamDeleted", revision=TOMBSTONE),
}


@pytest.mark.parametrize("kind", HIDING_LINES)
def test_an_import_stops_before_it_hides_the_event_of_another_writer(node, name, kind, tmp_path):
    # The import reports the stub when it has checked the file. The other lines then keep it busy.
    other = f"{name}0"
    lines = [line(other, revision=1), *(line(other) for _ in range(10_000)), HIDING_LINES[kind](name)]
    (tmp_path / "events").write_bytes(b"".join(lines))
    with started(node, "log", "import", "--file", tmp_path / "events", "--no-verify") as process:
        assert b"1 stubs" in process.stderr.readline()
        process.send_signal(signal.SIGSTOP)
        append(node, name)
        process.send_signal(signal.SIGCONT)
        code, errors = finish(process, b"")
    assert code == EXIT_CONFLICT and "another writer" in errors, errors
    assert types_in(node, name) == ["Raced"]


def test_an_import_stops_before_it_replaces_the_metadata_of_another_writer(node, name):
    with importing(node, name, metadata_line(name, {"by": "import"}) + line(name), "--append") as process:
        set_metadata(node, name, {"by": "other"})
        code, errors = finish(process, metadata_line(name, {"by": "import"}))
    assert code == EXIT_CONFLICT and "another writer" in errors, errors
    assert b"other" in node.annals("stream", "read", f"$${name}", "-o", "json")


def test_a_writer_of_other_streams_does_not_fail_an_import(node, name):
    with importing(node, name, line(name)) as process:
        append(node, f"{name}0")
        set_metadata(node, f"{name}0", {"$tb": 1})
        code, errors = finish(process, metadata_line(name, {"$maxCount": 1}))
    assert code == 0, errors


@pytest.mark.parametrize("ending", [b"", b"not an event\n"], ids=["complete", "failing"])
def test_an_import_reports_an_event_that_it_has_pushed_out_of_its_stream(node, name, ending):
    with importing(node, name, metadata_line(name, {"$maxCount": 1}) + line(name), "--append") as process:
        append(node, name)
        code, errors = finish(process, line(name) + ending)
    assert code != 0 and "its events are now hidden" in errors and name in errors, errors


def test_an_import_reports_that_its_stream_was_deleted(node, name):
    with importing(node, name, line(name)) as process:
        node.annals("stream", "delete", name, "--yes")
        code, errors = finish(process, line(name))
    assert code == EXIT_CONFLICT and "has deleted it" in errors, errors


def test_a_resumed_import_reports_what_a_killed_one_has_hidden(node, name, tmp_path):
    state = tmp_path / "state.json"
    lines = [metadata_line(name, {"$maxCount": 1}), line(name), line(name, "Later")]
    with importing(node, name, b"".join(lines[:2]), "--append", "--state", state) as process:
        append(node, name)
        process.stdin.write(lines[2])
        node.wait_until(lambda: types_in(node, name) == ["Later"] and state.exists(), "the event is hidden")

    resume = ["log", "import", "--file", "-", "--no-verify", "--append", "--state", state, "--resume"]
    result = node.run(*resume)
    assert result.returncode == EXIT_CONFLICT and b"its events are now hidden" in result.stderr, result.stderr
    node.annals(*resume)


def test_an_import_reports_that_it_has_added_events_under_the_retention_of_another_writer(node, name):
    append(node, name)
    with importing(node, name, line(name), "--append") as process:
        set_metadata(node, name, {"$maxCount": 2})
        code, errors = finish(process, line(name))
    assert code == EXIT_CONFLICT and "set its retention" in errors, errors


def test_an_import_reports_a_hidden_event_that_a_scavenge_has_removed(node, name):
    with importing(node, name, metadata_line(name, {"$maxCount": 1}) + line(name), "--append") as process:
        append(node, name)
        process.stdin.write(line(name, "Later"))
        node.wait_until(lambda: types_in(node, name) == ["Later"], "the event is hidden")
        scavenge(node)
        code, errors = finish(process, b"")
    assert code == EXIT_CONFLICT and "has removed that" in errors and name in errors, errors


def test_a_scavenge_of_other_events_does_not_fail_an_import(node, name):
    ended = f"{name}1"
    lines = [line(ended), line(ended, "$streamDeleted", revision=TOMBSTONE)]
    lines += [metadata_line(name, {"$maxCount": 1}), line(name), line(name)]
    with importing(node, name, b"".join(lines)) as process:
        append(node, f"{name}0")
        node.annals("stream", "delete", f"{name}0", "--yes")
        scavenge(node)
        code, errors = finish(process, line(name))
    assert code == 0, errors


def test_a_resumed_import_reports_a_deletion_during_a_killed_one(node, name, tmp_path):
    state = tmp_path / "state.json"
    lines = line(name)
    with importing(node, name, lines, "--state", state) as process:
        node.annals("stream", "delete", name, "--yes")
        node.wait_until(state.exists, "the state is saved")
        saved = state.read_bytes()

        def is_saved_again():
            process.stdin.write(line(name))
            return state.read_bytes() != saved

        node.wait_until(is_saved_again, "the state has later events")

    result = node.run("log", "import", "--file", "-", "--no-verify", "--state", state, "--resume")
    assert result.returncode == EXIT_CONFLICT and b"has deleted it" in result.stderr, result.stderr


def test_the_stubs_of_a_killed_import_are_not_taken_for_another_writer(node, name, tmp_path):
    state = tmp_path / "state.json"
    stubbed = f"{name}0"
    lines = [line(name), line(stubbed, revision=3)]
    with importing(node, name, lines[0], "--state", state) as process:
        node.wait_until(state.exists, "the state is saved")
        outdated = state.read_bytes()
        process.stdin.write(lines[1])
        node.wait_until(lambda: types_in(node, stubbed), "the stubs are written")
    state.write_bytes(outdated)

    node.annals("log", "import", "--file", "-", "--state", state, "--resume", stdin=b"".join(lines))


def write_large(node, stream):
    metadata = {"$tags": [stream]}
    lines = [line(stream, data={"text": LARGE}, metadata=metadata) for _ in range(LARGE_EVENTS)]
    node.annals("log", "import", "--file", "-", "--no-verify", stdin=b"".join(lines))


def scavenge(node):
    node.annals("log", "scavenge", "start", "--wait")


def export_around(node, selection, change):
    """Returns the events and the standard error of an export that is blocked while `change` runs."""
    with started(node, "log", "export", *selection, user=EXPORTER) as process:
        first = process.stdout.read(1)
        change()
        rest, errors = process.communicate(timeout=TIMEOUT)
    assert process.returncode == 0, errors
    return [json.loads(event) for event in (first + rest).splitlines()], errors.decode()


def test_a_named_export_has_deletions_and_tombstones(node, name):
    deleted = f"{name}-deleted"
    ended = f"{name}-ended"
    for stream in (deleted, ended):
        append(node, stream)
    node.annals("stream", "delete", deleted, "--yes")
    node.annals("stream", "tombstone", ended, "--yes")

    def exported():
        output = node.annals("log", "export", "--stream", deleted, "--stream", ended, user=EXPORTER)
        return [(event["stream"], event["type"]) for event in map(json.loads, output.splitlines())]

    removals = [(f"$${deleted}", "$metadata"), (ended, "$streamDeleted")]
    assert exported() == [(deleted, "Raced"), (ended, "Raced"), *removals]
    scavenge(node)
    assert exported() == [(deleted, "$scavenged"), *removals]


def export(node, *arguments):
    return [json.loads(event) for event in node.annals("log", "export", *arguments, user=EXPORTER).splitlines()]


def stubs_in(events):
    return [(event["stream"], event["revision"]) for event in events if event["type"] == "$scavenged"]


def expire(node, stream):
    node.wait_until(lambda: not types_in(node, stream), "the events expire")
    scavenge(node)


@pytest.mark.parametrize("flag", ["--stream", "--prefix"])
def test_an_export_in_parts_keeps_the_last_revision_of_a_stream_whose_metadata_is_in_the_first(node, name, flag):
    set_metadata(node, name, {"$maxAge": 1})
    append(node, name)
    first = export(node, flag, name)
    for _ in range(3):
        append(node, name)
    expire(node, name)
    second = export(node, flag, name, "--after-position", first[-1]["position"])
    assert stubs_in(second) == [(name, 3)]
    assert export(node, flag, name, "--after-position", second[-1]["position"]) == []

    lines = "".join(json.dumps(event) + "\n" for event in first + second).encode()
    flags = ["--no-verify", "--allow-new-times", "--rename", f"{name}=copy{name}"]
    node.annals("log", "import", "--file", "-", *flags, stdin=lines)
    node.annals("stream", "append", f"copy{name}", "--type", "Next", "--data", "{}", "--expect", 3)


@pytest.mark.parametrize("flag", ["--stream", "--prefix"])
def test_an_export_can_be_split_at_any_line(node, name, flag):
    other = f"{name}-other"
    for stream in (other, name, name, other):
        append(node, stream)
    node.annals("stream", "delete", name, "--yes")
    scavenge(node)

    selection = [flag, name, flag, other]
    whole = export(node, *selection)
    assert [event["type"] for event in whole] == ["Raced", "$scavenged", "Raced", "$metadata"]
    for number, event in enumerate(whole, 1):
        assert export(node, *selection, "--until", event["position"]) == whole[:number]
        assert export(node, *selection, "--after-position", event["position"]) == whole[number:]


@pytest.mark.parametrize("flag", ["--stream", "--prefix"])
@pytest.mark.parametrize("removal", ["truncation", "tombstone"])
def test_an_export_until_a_position_has_the_revision_of_events_that_were_removed_later(node, name, flag, removal):
    append(node, name)
    append(node, name)
    until = export(node, flag, name)[-1]["position"]
    append(node, name)
    if removal == "truncation":
        set_metadata(node, name, {"$tb": 2})
    else:
        node.annals("stream", "tombstone", name, "--yes")
    scavenge(node)
    assert stubs_in(export(node, flag, name, "--until", until)) == [(name, 1)]


@pytest.mark.parametrize("flag", ["--stream", "--prefix"])
def test_an_export_has_the_last_revision_of_a_stream_that_it_may_read_only_in_the_log(node, name, flag):
    stream = f"{CLOSED_PREFIX}{name}"
    append(node, stream)
    node.annals("stream", "delete", stream, "--yes")
    scavenge(node)
    assert stubs_in(export(node, flag, stream)) == [(stream, 0)]


@pytest.mark.parametrize("flag", ["--stream", "--prefix"])
def test_an_export_keeps_the_events_that_are_deleted_while_it_runs(node, name, flag):
    write_large(node, name)
    events, _ = export_around(node, [flag, name], lambda: node.annals("stream", "tombstone", name, "--yes"))
    assert [event["revision"] for event in events[:LARGE_EVENTS]] == list(range(LARGE_EVENTS))


@pytest.mark.parametrize("flag", ["--stream", "--prefix"])
def test_an_export_that_a_scavenge_overtakes_has_the_deletion_and_the_last_revision(node, name, flag):
    def change():
        node.annals("stream", "delete", name, "--yes")
        scavenge(node)

    write_large(node, name)
    events, errors = export_around(node, [flag, name], change)
    assert [event["type"] for event in events[-2:]] == ["$scavenged", "$metadata"]
    assert events[-2]["revision"] == LARGE_EVENTS - 1
    assert "warning" in errors


def csv_around(node, path, change, **parameters):
    """Returns the rows of a CSV export that is blocked while `change` runs, or None if it fails."""
    with node.open(path, user=EXPORTER, format="csv", **parameters) as response:
        assert response.status == 200, response.read()
        change()
        try:
            body = response.read()
        except http.client.IncompleteRead, OSError:
            return None
    return csv_rows(body)


def csv_rows(body):
    csv.field_size_limit(2**31 - 1)
    return list(csv.DictReader(io.StringIO(body.decode(), newline="")))


def link_to_large(node, links, stream):
    lines = []
    for revision in range(LARGE_EVENTS):
        target = base64.b64encode(f"{revision}@{stream}".encode()).decode()
        lines.append(json.dumps({"type": "$>", "dataBase64": target}) + "\n")
    node.annals("stream", "append", links, stdin="".join(lines).encode())


@pytest.fixture(scope="module")
def linked(node):
    """Returns a stream of large events, to each of which `links-1` has a link."""
    stream = "linked-1"
    write_large(node, stream)
    link_to_large(node, "links-1", stream)
    return stream


@pytest.mark.parametrize("direction", ["forwards", "backwards"])
@pytest.mark.parametrize("source", ["linked-1", "$ce-linked", "$tag-linked-1", "links-1", "$ce-links"])
def test_a_csv_export_fails_if_a_truncation_overtakes_it(node, linked, source, direction):
    path = f"/api/streams/{source}"

    # An earlier truncation is no reason to fail.
    set_metadata(node, linked, {"$tb": 1})
    assert len(csv_around(node, path, lambda: None, direction=direction)) == LARGE_EVENTS - 1

    def truncate():
        set_metadata(node, linked, {"$tb": LARGE_EVENTS - 1})

    assert csv_around(node, path, truncate, direction=direction) is None


def test_a_csv_export_of_the_log_fails_if_a_scavenge_overtakes_it(node, name):
    def change():
        node.annals("stream", "delete", name, "--yes")
        scavenge(node)

    write_large(node, name)
    start = json.loads(node.annals("stream", "read", name, "--limit", 1, "-o", "json"))["position"]
    assert csv_around(node, "/api/all", change, prefix=name, since=start) is None
    assert csv_around(node, "/api/all", lambda: None, prefix=name, since=start) == []


def index_of(stream):
    return "$ce-" + stream.split("-")[0]


def truncate_large(node, stream):
    set_metadata(node, stream, {"$tb": LARGE_EVENTS - 1})


@pytest.mark.parametrize("removed", ["targets", "links"])
def test_a_csv_export_of_an_index_fails_if_it_loses_the_rows_of_deleted_links(node, name, removed):
    # An index lists a deleted link until a scavenge.
    links = f"links{name}"
    write_large(node, name)
    link_to_large(node, links, name)
    set_metadata(node, links, {"$tb": LARGE_EVENTS})
    path = f"/api/streams/{index_of(links)}"
    assert len(csv_around(node, path, lambda: None)) == LARGE_EVENTS

    changes = {"targets": lambda: truncate_large(node, name), "links": lambda: scavenge(node)}
    assert csv_around(node, path, changes[removed]) is None


def test_a_csv_export_of_an_index_fails_if_it_loses_system_events(node, name):
    # The stream of the metadata shows only its latest event. Only an import can write metadata of this size.
    lines = b"".join(metadata_line(f"{name}{number}", {"text": LARGE}) for number in range(LARGE_EVENTS))
    node.annals("log", "import", "--file", "-", "--no-verify", "--allow-new-times", stdin=lines)
    set_metadata(node, name, {"version": 1})
    path = "/api/streams/$et-$metadata"
    assert csv_around(node, path, lambda: None, prefix=f"$${name}")[-1]["stream"] == f"$${name}"
    assert csv_around(node, path, lambda: set_metadata(node, name, {"version": 2}), prefix=f"$${name}") is None


def test_a_csv_export_of_an_index_fails_if_events_reappear(node, name):
    other = f"{name}0"
    append(node, other)
    write_large(node, name)
    append(node, other)
    set_metadata(node, other, {"$tb": 2})
    assert csv_around(node, f"/api/streams/{index_of(name)}", lambda: set_metadata(node, other, {})) is None


def test_a_csv_export_fails_if_the_target_of_a_link_reappears(node, name):
    links = f"links{name}"
    hidden = f"hidden{name}"
    write_large(node, name)
    append(node, hidden)
    set_metadata(node, hidden, {"$tb": 1})
    link_to_large(node, links, name)
    link = {"type": "$>", "dataBase64": base64.b64encode(f"0@{hidden}".encode()).decode()}
    node.annals("stream", "append", links, stdin=json.dumps(link).encode())

    path = f"/api/streams/{links}"
    assert len(csv_around(node, path, lambda: None)) == LARGE_EVENTS
    assert csv_around(node, path, lambda: set_metadata(node, hidden, {})) is None


def command_around(node, arguments, change):
    """Returns the rows of a read with `-o csv` that is blocked while `change` runs, or None if it is overtaken."""
    with started(node, *arguments, "-o", "csv", user=EXPORTER) as process:
        first = process.stdout.read(1)
        change()
        rest, errors = process.communicate(timeout=TIMEOUT)
    if process.returncode == EXIT_CONFLICT and b"overtaken" in errors:
        return None
    assert process.returncode == 0, errors
    return csv_rows(first + rest)


CSV_COMMANDS = {
    "index": lambda stream: ["stream", "read", index_of(stream), "--resolve-links"],
    "range": lambda stream: ["stream", "read", index_of(stream), "--resolve-links", "--since", "1h", "--backwards"],
    "tag": lambda stream: ["stream", "read", f"$tag-{stream}", "--resolve-links"],
    "query": lambda stream: ["log", "read", "--query", json.dumps({"items": [{"tags": [stream]}]})],
    "stream": lambda stream: ["stream", "read", stream],
    "log": lambda stream: ["log", "read", "--filter-stream", stream],
}


@pytest.mark.parametrize("source", CSV_COMMANDS)
def test_a_read_as_csv_fails_if_it_loses_events(node, name, source):
    def change():
        truncate_large(node, name)
        # Until a scavenge, the log and a read of a stream that has started still have the events.
        if source in ("stream", "log"):
            scavenge(node)

    write_large(node, name)
    assert command_around(node, CSV_COMMANDS[source](name), change) is None


@pytest.mark.parametrize("source", CSV_COMMANDS)
def test_other_writes_do_not_fail_a_read_as_csv(node, name, source):
    def change():
        other = f"other{name}"
        append(node, name)
        append(node, other)
        node.annals("stream", "delete", other, "--yes")
        if source in ("index", "range", "query", "stream"):
            scavenge(node)

    write_large(node, name)
    assert len(command_around(node, CSV_COMMANDS[source](name), change)) == LARGE_EVENTS


def test_a_read_as_csv_with_a_point_in_time_in_the_name_fails_if_it_loses_events(node, name):
    write_large(node, name)
    arguments = ["stream", "read", f"$at-1h..@{index_of(name)}", "--resolve-links"]
    assert len(command_around(node, arguments, lambda: None)) == LARGE_EVENTS
    assert command_around(node, arguments, lambda: truncate_large(node, name)) is None
