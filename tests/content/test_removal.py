"""Scavenges and erasures. These tests run last, so the jobs also meet the copies that the others have made."""

import corpus
from kurrentdbclient import NewRecord
from support import assert_same_bytes, read_corpus


def erase(nodes, *command):
    """Starts an erasure, and waits for its job. The backup and the connectors leave copies that are `manual`."""
    started = nodes.json(*command, "--reason", "test", "--yes")

    def report():
        report = nodes.json("erasure", "show", started["id"], exit_codes=(0, 5, 6))
        return report["state"] != "pending" and report

    return nodes.wait_until(report, "the erasure has finished")


def test_a_scavenge(nodes, admin, writer, written):
    # It removes these, and has to read the metadata of every stream.
    hostile = [NewRecord("other-expired", "T", document.text, document.text) for document in corpus.documents()]
    writer.append([*hostile, NewRecord("other-expired", "T", b"{}")])
    nodes.annals("stream", "meta", "set", "other-expired", '{"$maxCount": 1}', "--yes")

    nodes.annals("log", "scavenge", "start", "--wait")
    assert nodes.json("log", "scavenge", "show")["phase"] == "completed"
    assert len(nodes.annals("stream", "read", "other-expired", "--hidden", "-o", "json").splitlines()) == 1
    assert_same_bytes(read_corpus(admin), written.events)


def test_the_erasure_of_an_older_stream(nodes, admin, writer, written):
    # The job has to get past the corpus to find this snapshot. What an application claims makes no event a copy.
    writer.append([NewRecord("$snapshot-other@other-erased", "Snapshot", b"{}", b'{"$through":0}')])
    writer.append([NewRecord("other-booking", "T", b"{}", b'{"$derivedFrom":"other-erased"}')])
    report = erase(nodes, "erasure", "create", "other-erased")

    assert admin.read("other-erased").events == (), "the stream was not erased"
    assert [copy["detail"] for copy in report["copies"] if copy["kind"] == "snapshots"] == ["1 event was redacted."]
    assert len(admin.read("other-booking").events) == 1, "an event of the application was erased"
    # No event of the corpus is a copy, not even the one that has the stream's name within a string.
    assert_same_bytes(read_corpus(admin), written.events)


def test_the_redaction_of_hostile_events(nodes, admin, written):
    before = {event.id for event in read_corpus(admin)}
    redacted = written.named("as data", "overflow under $correlationId")
    erase(nodes, "erasure", "create", "--event", *(event.position for event in redacted), "--rebuild")

    remaining = before - {event.id for event in redacted}
    assert_same_bytes(read_corpus(admin), [event for event in written.events if event.id in remaining])


def test_all_nodes_have_the_same_events_and_states(nodes, written):
    nodes.annals("cluster", "hash", "--views")
