"""Starts one cluster, and has an ordinary account write the corpus to it."""

import collections
import contextlib
import json
import re
import shutil
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import corpus
import launcher
import pytest
from annals_client import Annals, RequestError
from kurrentdbclient import NewRecord
from support import CRASH, PASSWORD, READER, SERVER, WRITER, Deployment, assert_none

CLOSED = {"$r": [], "$w": [], "$d": [], "$mr": [], "$mw": []}
POLICIES = {
    "streamPolicies": {
        "closed": CLOSED,
        "writable": CLOSED | {permission: [WRITER] for permission in ("$w", "$mr", "$mw")} | {"$r": [WRITER, READER]},
        # A read model of the Rust toolkit follows the whole log, and records the events that it skips.
        "whole-log": CLOSED | {"$r": [READER]},
        "skips": CLOSED | {"$r": [READER], "$w": [READER]},
    },
    "streamRules": [
        {"startsWith": f"{corpus.CATEGORY}-", "policy": "writable"},
        {"startsWith": "other-", "policy": "writable", "allowStreamAcl": True},
        {"startsWith": f"$tag-{corpus.TAG}", "policy": "writable"},
        {"startsWith": f"$et-{corpus.TYPE}", "policy": "writable"},
        {"startsWith": "$all", "policy": "whole-log"},
        {"startsWith": "skipped-", "policy": "skips"},
    ],
    "defaultStreamRules": {"userStreams": "closed", "systemStreams": "closed"},
}


@dataclass
class Written:
    """The results of appending the corpus."""

    accepted: list = field(default_factory=list)
    rejected: list = field(default_factory=list)
    """Pairs of an event and its error."""

    @property
    def events(self):
        """The accepted events of the corpus's category, in the order of the log."""
        return [event for event in self.accepted if event.stream.startswith(f"{corpus.CATEGORY}-")]

    @property
    def sentinel(self):
        return self.accepted[-1]

    def of_stream(self, stream):
        return [event for event in self.accepted if event.stream == stream]

    def named(self, *endings):
        """Returns the accepted events whose names have one of these endings. There must be some."""
        events = [event for event in self.accepted if event.name.endswith(endings)]
        assert events, f"no event ends with {endings}"
        return events


def pytest_addoption(parser):
    parser.addoption("--nested-strings", type=int, default=corpus.NESTED_STRINGS, help="in the largest documents")


def pytest_collection_modifyitems(items):
    # An erasure and a scavenge remove events, and a job that crashes would take every later test with it.
    items.sort(key=lambda item: item.path.name == "test_removal.py")


@pytest.fixture(scope="session")
def nested_strings(request):
    return request.config.getoption("--nested-strings")


@pytest.fixture(scope="session")
def directory(request):
    directory = Path(tempfile.mkdtemp(prefix="annals-content."))
    yield directory
    if request.session.testsfailed:
        print(f"\ndata and logs are kept in {directory}")
    else:
        shutil.rmtree(directory)


@pytest.fixture(scope="session")
def sql_address():
    return f"{launcher.HOST}:{launcher.free_ports(1)[0]}"


@pytest.fixture(scope="session")
def nodes(directory, sql_address):
    settings = [f"sql_address={sql_address}"]
    with launcher.Cluster.create(SERVER, directory / "cluster", 3, tls=True, settings=settings) as cluster:
        cluster.start()
        nodes = Deployment(cluster)
        nodes.annals("user", "create", WRITER, "--group", "$snapshots", "--password-stdin", stdin=PASSWORD.encode())
        policies = directory / "policies.json"
        policies.write_text(json.dumps(POLICIES))
        # A new cluster raises its version just after it has started.
        nodes.wait_until(
            lambda: nodes.run("auth", "policy", "apply", policies).returncode == 0, "the policies are in force"
        )
        yield nodes


@pytest.fixture(scope="session")
def admin(nodes):
    with Annals(nodes.url()) as client:
        yield client


@pytest.fixture(scope="session")
def writer(nodes):
    with Annals(nodes.url(WRITER)) as client:
        yield client


@pytest.fixture(scope="session")
def written(nodes, writer, nested_strings):
    # An erasure examines only the events after those that it erases.
    writer.append([NewRecord("other-erased", "Registered", b'{"name":"Ada"}')])
    # The server evaluates an inline projection as part of each append.
    inline = {"category": corpus.CATEGORY, "key": "/data/a", "on": {corpus.TYPE: {"events": {"add": 1}}}}
    nodes.annals("projection", "create", "inline", "--file", "-", stdin=json.dumps({"inline": inline}).encode())

    written = Written()

    def append_each(events):
        for event in events:
            try:
                appended = writer.append([NewRecord(event.stream, event.type, event.data, event.metadata, id=event.id)])
            except RequestError as error:
                written.rejected.append((event, error))
            else:
                event.position = appended.position
                written.accepted.append(event)

    def import_one(event):
        fields = {"stream": event.stream, "id": str(event.id), "type": event.type}
        line = b'%s,"data":%s}\n' % (json.dumps(fields).encode().removesuffix(b"}"), event.data)
        nodes.annals("log", "import", "--file", "-", "--allow-new-times", stdin=line)
        stored = nodes.annals("stream", "read", event.stream, "-o", "json")
        assert event.is_in(stored), f"the import has changed {event.name}"
        event.position = int(re.search(rb'"position":(\d+)', stored)[1])
        written.accepted.append(event)

    entity, *hostile, sentinel = corpus.events(nested_strings)
    streams = collections.defaultdict(list)
    for event in hostile:
        streams[event.stream].append(event)

    append_each([entity])
    for event in hostile:
        if event.needs_import:
            import_one(event)
            del streams[event.stream]
    # Concurrent appends share their syncs.
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(append_each, streams.values()))
    append_each([sentinel])

    written.accepted.sort(key=lambda event: event.position)
    assert written.sentinel.name == "the sentinel", "the sentinel was rejected"
    return written


@pytest.fixture(scope="session")
def page(nodes):
    """Returns a function that requests a page of the console in an administrator's session."""
    form = f"token=t&login=admin&password={PASSWORD}"
    response = nodes.request("/sign-in", form, user=None, headers={"cookie": "annals-token=t"})
    session = response.headers["set-cookie"].split(";")[0]
    headers = {"cookie": f"annals-token=t; {session}", "accept": "text/html"}

    def page(path, **parameters):
        response = nodes.request(path, user=None, headers=headers, **parameters)
        assert response.status == 200, f"{path} {parameters} has the status {response.status}"
        assert b"<img src=x" not in response.body, f"{path} has markup from an event"
        return response.body

    return page


@pytest.fixture(autouse=True)
def no_node_crashes(nodes):
    """Blames a crash on the test that has caused it, and restarts the node for the next test."""
    log_sizes = {node: node.log.stat().st_size for node in nodes.cluster.nodes}
    yield
    crashes = []
    for node, size in log_sizes.items():
        log = node.log.read_bytes()[size:].decode(errors="replace")
        crashes += [f"{node.name}: {line}" for line in log.splitlines() if CRASH.search(line)]
        if not node.is_running():
            crashes.append(f"{node.name} has died")
    if crashes:
        with contextlib.suppress(launcher.LaunchError):
            nodes.cluster.start(timeout=15)
    assert_none(crashes, "signs of a crash")
