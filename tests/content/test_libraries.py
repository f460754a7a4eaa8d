"""The packages for Python and TypeScript, and the Rust toolkit."""

import io
import json
import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import corpus
from annals_client import Codec, CodecError, Decider, Query, QueryItem, Snapshots, Upcast, tags_of
from support import PASSWORD, READER, SERVER, TIMEOUT, WRITER, assert_none, assert_same_bytes

HERE = Path(__file__).parent
REPOSITORY = HERE.parents[1]


@dataclass
class Hostile:
    a: Any = None


@dataclass
class Wrapped:
    body: Any


def snapshot_versions(written):
    return [int(re.search(r"\.v(\d+)@", event.stream)[1]) for event in written.named("as a snapshot")]


def test_python_decodes_an_event_or_raises_its_error(writer, written):
    events = writer.read(Query(QueryItem(types=[corpus.TYPE]))).events
    events = [event for event in events if event.stream_name != corpus.ENTITY]
    assert_same_bytes(events, written.events)

    upcast = Upcast(corpus.TYPE, "Wrapped", lambda body: {"body": body})
    failures = []
    for event, expected in zip(events, written.events, strict=True):
        for codec in (Codec(Hostile), Codec(Wrapped, upcasts=[upcast])):
            try:
                codec.decode(event)
            except CodecError as error:
                if expected.data == b"{}" or isinstance(error.__cause__, RecursionError):
                    failures.append(f"{expected.name}: {str(error)[:100]}")
    assert_none(failures, "events were not decoded")
    assert Codec(Hostile).decode(events[-1]) == Hostile("healthy-sentinel")

    tagged = [event.id for event in events if tags_of(event)]
    assert tagged == [event.id for event in written.named("beside tags", "the sentinel")], "the tags differ"


def test_python_ignores_a_hostile_snapshot(writer, written):
    for version in snapshot_versions(written):
        decider = Decider(
            name="other",
            codec=Codec(Hostile),
            initial=int,
            evolve=lambda count, _event: count + 1,
            decide=lambda _count, _command: [],
            snapshots=Snapshots(int, version=version),
        )
        assert writer.load(decider, "entity").state == 1, f"version {version}"


def test_typescript(nodes, directory, written):
    def install(name, package):
        command = [REPOSITORY / "tests/support/install", "node", name, package]
        return Path(
            subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip(), "node_modules"
        )

    # The copy finds its dependencies in the cache, and nothing is written into the clone.
    source = REPOSITORY / "clients/typescript"
    package = directory / "typescript"
    shutil.copytree(source / "src", package / "src")
    shutil.copy(source / "package.json", package)
    shutil.copy(HERE / "consumer.js", package)
    (package / "node_modules").symlink_to(install("content-client", source))
    loader = install("content-loader", HERE) / "tsx/dist/loader.mjs"

    expected = {
        "type": corpus.TYPE,
        "rawValueKey": corpus.RAW_VALUE.decode(),
        "events": [{"id": str(event.id), "name": event.name, "stream": event.stream} for event in written.events],
        "snapshotVersions": snapshot_versions(written),
    }
    workaround = REPOSITORY / "examples/support/tls-to-ip-addresses.cjs"
    result = subprocess.run(
        ["node", "--require", workaround, "--import", loader, "consumer.js"],
        cwd=package,
        input=json.dumps(expected),
        capture_output=True,
        text=True,
        timeout=TIMEOUT,
        env=nodes.environment(WRITER),
    )
    assert result.returncode == 0, result.stderr[-2000:]


def run_toolkit(nodes, written):
    """Returns the reports of tests/toolkit/src/corpus.rs by event id, each with the content that it has read."""
    nodes.annals("user", "create", READER, "--password-stdin", stdin=PASSWORD.encode())
    request = {
        "sentinel": written.sentinel.position,
        "streams": sorted({event.stream for event in written.events}),
        "snapshots": [f"other.v{version}" for version in snapshot_versions(written)],
    }
    result = subprocess.run(
        [Path(SERVER).with_name("toolkit-scenarios"), "--corpus"],
        input=json.dumps(request).encode(),
        capture_output=True,
        timeout=TIMEOUT,
        env=nodes.environment(READER),
    )
    assert result.returncode == 0, result.stderr[-2000:]

    output = io.BytesIO(result.stdout)
    reports = {}
    while line := output.readline():
        report = json.loads(line)
        report["content"] = (output.read(report["data_bytes"]), output.read(report["metadata_bytes"]))
        assert report["id"] not in reports, f"{report['id']} was processed twice"
        reports[report["id"]] = report
    return reports


def test_a_rust_read_model_applies_an_event_or_names_it_and_can_skip_it(nodes, written):
    reports = run_toolkit(nodes, written)
    assert_none([event.name for event in written.events if str(event.id) not in reports], "events are missing")
    pairs = [(event, reports[str(event.id)]) for event in written.events]
    changed = [event.name for event, report in pairs if report["content"] != (event.data, event.metadata)]
    assert_none(changed, "events have changed")

    def is_correct(event, result):
        if "Ok" in result:
            return result["Ok"] == json.loads(event.data)
        return event.name.endswith("as data") and event.stream in result["Err"] and len(result["Err"]) < 1000

    for path in ("applied", "upcast"):
        wrong = [
            f"{event.name}: {report[path]!r:.100}" for event, report in pairs if not is_correct(event, report[path])
        ]
        assert_none(wrong, f"events were {path} wrongly")

    tagged = [event.name for event, report in pairs if report["tags"]]
    assert tagged == [event.name for event in written.named("beside tags", "the sentinel")], "the tags differ"

    # Only a string is a correlation id.
    correlated = {event.name for event, report in pairs if report["inherited"] != [str(event.id)]}
    assert correlated == {"nul under $correlationId", "markup under $correlationId", "the sentinel"}, correlated
