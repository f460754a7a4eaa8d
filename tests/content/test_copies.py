"""Exports, imports, backups and restores."""

import base64
import json
import uuid

import corpus
import launcher
import pytest
from annals_client import Annals
from support import SERVER, Deployment, assert_has_lines, assert_same_bytes, read_corpus


@pytest.fixture(scope="module")
def export(nodes, directory, written):
    file = directory / "export.ndjson"
    nodes.annals("log", "export", "--to", file)
    return file


@pytest.fixture
def target(directory):
    """An empty node."""
    with launcher.Cluster.create(SERVER, directory / f"target-{uuid.uuid4()}", 1, tls=True) as cluster:
        cluster.start()
        target = Deployment(cluster)
        yield target
        target.assert_is_running()


def is_importable(event):
    """An import rejects an event if its source reports, with a string under this key, that metadata is missing."""
    return event.name not in ("nul under $propertiesError", "markup under $propertiesError")


def test_an_export(export, written):
    assert_has_lines(export.read_bytes(), written.events + written.of_stream(corpus.LINKS))


def test_an_import_of_the_export(export, target, written):
    skipped = target.directory / "skipped.ndjson"
    options = ["--skip-rejected", skipped, "--allow-new-times"]
    target.annals("log", "import", "--file", export, *options)

    with Annals(target.url()) as client:
        assert_same_bytes(read_corpus(client), written.events)


def test_an_import_keeps_the_reserved_keys_that_an_append_rejects(target, written):
    events = [event for event, _ in written.rejected if event.stream.startswith(f"{corpus.CATEGORY}-")]

    def line(event):
        fields = {"stream": event.stream, "id": str(event.id), "type": event.type, "data": {}}
        return json.dumps(fields | {"metadataBase64": base64.b64encode(event.metadata).decode()}).encode() + b"\n"

    options = ["--skip-rejected", target.directory / "skipped.ndjson", "--allow-new-times"]
    target.annals("log", "import", "--file", "-", *options, stdin=b"".join(map(line, events)), exit_codes=(4,))

    with Annals(target.url()) as client:
        assert_same_bytes(read_corpus(client), [event for event in events if is_importable(event)])
    # Every reader must tolerate these values.
    target.annals("log", "export", "--to", target.directory / "again.ndjson")
    target.request("/api/all", limit=1000).ok()


def test_an_import_skips_hostile_lines(target, nested_strings):
    def line(**fields):
        healthy = {"stream": b'"lines-1"', "id": b'"%s"' % str(uuid.uuid4()).encode(), "type": b'"T"'}
        return b"{%s}" % b",".join(b'"%s":%s' % (name.encode(), value) for name, value in (healthy | fields).items())

    lines = []
    for document in [*corpus.documents(), corpus.overflow(nested_strings)]:
        if b"\n" not in document.text:
            # A string is a valid name, so it goes into an array.
            lines += [document.text, line(stream=b"[%s]" % document.text), line(id=document.text)]
    # An import ignores the author.
    healthy = [line(createdBy=corpus.overflow(nested_strings).text), line(data=b'"healthy-sentinel"')]

    skipped = target.directory / "skipped.ndjson"
    stdin = b"\n".join([*lines, *healthy, b""])
    target.annals(
        "log", "import", "--file", "-", "--skip-rejected", skipped, "--allow-new-times", stdin=stdin, exit_codes=(4,)
    )
    assert skipped.read_bytes().splitlines()[: len(lines)] == lines, "the skipped lines have changed"
    assert b"healthy-sentinel" in target.annals("stream", "read", "lines-1"), "the last line was not imported"


def test_a_backup_and_a_restore(nodes, directory, written):
    backups = directory / "backups"
    nodes.annals("backup", "create", "--to", backups)
    nodes.annals("backup", "verify", "--from", backups)

    certs = nodes.directory / "certs"
    restored = directory / "restored"
    with launcher.Node.create(SERVER, restored / "node-1", certs=certs) as node:
        nodes.annals("backup", "restore", "--from", backups, "--data", node.data, "--node-address", node.address)
        node.start()
        node.wait_ready()
        with Annals(node.url) as client:
            assert_same_bytes(read_corpus(client), written.events)
        assert node.stop() == 0, node.log_tail()
        nodes.annals("node", "verify", "--data", node.data)
