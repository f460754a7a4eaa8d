"""The catalog and the schemas of event types, as an ordinary account meets them (docs/guides/catalog.md)."""

import json
import os
import re
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path
from uuid import uuid4

import pytest
from eavesdropper import Eavesdropper
from kurrentdbclient import NewEvents
from kurrentdbclient.exceptions import AccessDeniedError, KurrentDBClientError
from support import ANY, NO_STREAM, event, fresh, fresh_word, is_missing
from test_access import ann, pytestmark  # noqa: F401
from test_projections import eventually, p  # noqa: F401

SCHEMA = {"properties": {"cents": {"type": "integer"}}, "required": ["cents"]}
VALID = {"cents": 1}
INVALID = {"cents": "a secret"}
GUIDE = Path(__file__).parents[3] / "docs/guides/catalog.md"


def annals(url, *arguments, schema=None, code=0):
    command = [os.environ["ANNALS_BINARY"], *arguments, "--server", url]
    ran = subprocess.run(command, input=json.dumps(schema), text=True, capture_output=True, timeout=60)
    assert ran.returncode == code, ran.stderr
    return ran


def apply(url, type, *options, schema=SCHEMA, code=0):
    return annals(url, "schema", "apply", type, "-", *options, schema=schema, code=code)


def timer(type, data, seconds):
    due = datetime.now(UTC) + timedelta(seconds=seconds)
    return event(type, data, metadata=json.dumps({"$due": due.isoformat()}).encode())


def test_an_invalid_event_is_rejected_at_every_entry_point_with_its_whole_append(url, client, ann, p):
    type, stream, other = fresh_word(), fresh(), fresh()
    apply(url, type)
    pair = [event(type, VALID), event(type, INVALID)]
    parts = [NewEvents(other, pair[:1], ANY), NewEvents(stream, pair[1:], ANY)]
    with_timer = [parts[0], NewEvents(f"$timer-{stream}@due", [timer(type, INVALID, 0)], ANY)]
    for append in (
        lambda: ann.append_events(stream, events=pair, current_version=ANY),
        lambda: ann.append_to_stream(stream, events=pair, current_version=ANY),
        lambda: ann.multi_append_to_stream(parts),
        lambda: ann.multi_append_to_stream(with_timer),
    ):
        with pytest.raises(KurrentDBClientError, match=f"event 1 .* schema of {type}: at /cents") as rejection:
            append()
        assert "secret" not in str(rejection.value)

    over_http = Eavesdropper(url, ann.account.login, ann.account.password)
    body = [{"id": str(uuid4()), "type": type, "data": data} for data in (VALID, INVALID)]
    assert over_http.api(f"/api/streams/{stream}", body) == 400
    assert b"/cents" in over_http.received[-1]

    p.emitting(f"emit('<OUT>', '{type}', {json.dumps(INVALID)});")
    p.append("A")
    assert "/cents" in p.fault()

    assert all(is_missing(client, name) for name in (stream, other, p.out))
    ann.append_events(stream, events=pair[:1], current_version=NO_STREAM)


def test_a_retry_and_a_denial_take_precedence_over_the_schema(url, client, ann):
    type, stream, closed = fresh_word(), fresh(), fresh()
    first, second = event(type, INVALID), event(type, INVALID)
    ann.append_events(stream, events=[first], current_version=NO_STREAM)
    position = ann.append_events(stream, events=[second], current_version=ANY)
    client.set_stream_metadata(closed, metadata={"$acl": {"$w": []}})
    assert "2 of 2 events" in apply(url, type, code=4).stderr
    apply(url, type, "--from-now")

    ann.append_events(stream, events=[first], current_version=NO_STREAM)
    assert ann.append_events(stream, events=[second], current_version=ANY) == position
    with pytest.raises(KurrentDBClientError, match="schema"):
        ann.append_events(stream, events=[first], current_version=1)
    with pytest.raises(AccessDeniedError):
        ann.append_events(closed, events=[event(type, INVALID)], current_version=ANY)
    assert len(client.get_stream(stream)) == 2

    # Only administrators change a schema, and an event passes once it only warns.
    apply(ann.account.url, type, "--enforce", "warn", code=1)
    apply(url, type, "--enforce", "warn")
    ann.append_events(stream, events=[event(type, INVALID)], current_version=1)
    assert "3 of 3 events" in annals(url, "schema", "check", type, code=4).stderr
    assert json.loads(annals(url, "catalog", "show", type, "-o", "json").stdout)["schema"] == "warn"


def test_a_pending_timer_is_checked_before_a_schema_is_enforced(url, ann):
    type, stream = fresh_word(), fresh()
    ann.append_events(f"$timer-{stream}@due", events=[timer(type, INVALID, 3600)], current_version=ANY)
    assert "1 of the pending timers" in apply(url, type, "--from-now", code=4).stderr
    ann.append_events(f"$timer-{stream}@due", events=[event("$timerCancelled")], current_version=ANY)
    apply(url, type)


def test_the_document_of_the_schemas_cannot_be_hidden_or_malformed(client):
    for metadata in ({"$maxCount": 1}, {"$maxAge": 1}, {"$tb": 1}):
        with pytest.raises(KurrentDBClientError, match="cannot be deleted or expire"):
            client.set_stream_metadata("$schemas", metadata=metadata)
    with pytest.raises(KurrentDBClientError, match="requierd"):
        document = {"types": {"T": {"enforce": "reject", "schema": {"requierd": []}}}}
        client.append_events("$schemas", events=[event("$schemas", document)], current_version=ANY)


def test_the_catalog_describes_what_an_account_may_read(url, client, ann, p):
    type = fresh_word()
    old = [event(type, {"total": 1.5}) for _ in range(1_500)]
    new = [event(type, {"event_version": 2, "cents": 150}) for _ in range(1_500)]
    renamed_after = ann.append_events(p.s, events=old, current_version=ANY)
    ann.append_events(p.s, events=new, current_version=ANY)
    client.set_stream_metadata(p.t, metadata={"$acl": {"$r": []}})
    client.append_events(p.t, events=[event(type, {"hidden": 1}), event(f"{type}Hidden")], current_version=ANY)
    client.create_subscription_to_stream("mailer", f"$ce-{p.c}")
    p.create(f"fromCategory('<C>').when({{{type}: () => ({{}})}})")

    def show(url):
        return json.loads(annals(url, "catalog", "show", type, "-o", "json").stdout)

    eventually(lambda: [consumer["name"] for consumer in show(url)["consumers"]], ["mailer", p.name])
    assert (show(url)["events"], show(url)["eventsAre"]) == (3_001, "atMost")

    shown = show(ann.account.url)
    fields = {field["pointer"]: field for field in shown["fields"]}
    assert list(fields) == ["/cents", "/event_version", "/total"]
    assert fields["/total"]["lastPosition"] <= renamed_after < fields["/cents"]["firstPosition"]
    assert (shown["events"], shown["eventsAre"], shown["producers"]) == (2_000, "atLeast", [ann.account.login])
    assert p.name not in json.dumps(shown)
    assert f"{type}Hidden" in annals(url, "catalog", "ls", "--prefix", type).stdout
    assert f"{type}Hidden" not in annals(ann.account.url, "catalog", "ls", "--prefix", type).stdout

    # The inferred schema accepts both versions, and so does the one in the guide.
    inferred = json.loads(annals(ann.account.url, "schema", "infer", type).stdout)
    of_guide = json.loads(re.search(r"```json\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1])
    for schema in (inferred, of_guide):
        assert "all 3000 events" in annals(ann.account.url, "schema", "check", type, "-", schema=schema).stdout
    client.delete_subscription("mailer", f"$ce-{p.c}")
