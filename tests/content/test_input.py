"""Appends, and the corpus in requests."""

import base64
import json
import re

import corpus
import grpc
import pytest
from kurrentdbclient import NewEvent, NewEvents, StreamState
from kurrentdbclient.exceptions import KurrentDBClientError
from support import WRITER, assert_none


def test_content_is_opaque_and_a_rejection_is_clear(written):
    unexpected = [f"{event.name}: {error}" for event, error in written.rejected if not event.may_be_rejected]
    assert_none(unexpected, "events were rejected")

    def is_clear(error):
        return error.status == grpc.StatusCode.INVALID_ARGUMENT and 0 < len(str(error)) < 1000

    unclear = [f"{event.name}: {str(error)[:100]}" for event, error in written.rejected if not is_clear(error)]
    assert_none(unclear, "rejections are unclear")

    # Documents that are not JSON have no keys, and the array of strings has too many.
    checked = tuple(f"under {key}" for key in ["$tags", *corpus.RESPONSE_KEYS])
    invalid = [event.name for event in written.accepted if event.name.endswith(checked) and event.is_json]
    assert_none(invalid, "events with invalid tags or forged keys were accepted")


@pytest.mark.parametrize("key", ["$tags", *corpus.RESPONSE_KEYS])
def test_every_way_to_append_checks_the_reserved_keys(nodes, writer, key):
    stream = "other-reserved"
    metadata = corpus.under(key, b'"x"')
    event = NewEvent("T", b"{}", metadata)
    official = writer.official
    anything = StreamState.ANY
    appends = [
        lambda: official.append_event(stream, event=event, current_version=anything),
        lambda: official.append_events(stream, events=[event], current_version=anything),
        lambda: official.multi_append_to_stream([NewEvents(stream, [event], anything)]),
    ]
    for append in appends:
        with pytest.raises(KurrentDBClientError, match=re.escape(key)):
            append()

    line = b'{"type":"T","data":{},"metadata":%s}' % metadata
    response = nodes.request(f"/api/streams/{stream}", line, user=WRITER)
    assert response.status == 400 and key.encode() in response.body, response.body
    result = nodes.run("stream", "append", stream, stdin=line + b"\n", user=WRITER)
    assert result.returncode != 0 and key.encode() in result.stderr, result.stderr
    assert not writer.read(stream).events, "an event was written"


def test_an_append_over_http_stores_the_bytes(nodes, admin, nested_strings):
    failures = []
    for document in [*corpus.documents(), corpus.overflow(nested_strings)]:
        stream = f"other-http-{document.name}"
        metadata = corpus.under("$causationId", document.text)
        body = b'{"type":"T","data":%s,"metadata":%s}' % (document.text, metadata)
        response = nodes.request(f"/api/streams/{stream}", body, user=WRITER)
        stored = [(event.data, event.metadata) for event in admin.read(stream).events]
        expected = (201, [(document.text, metadata)]) if document.is_json else (400, [])
        if (response.status, stored) != expected:
            failures.append(f"{document.name}: {response.status} {response.body[:100]}")
    assert_none(failures, "appends went wrong")


def test_an_append_on_the_command_line_stores_the_bytes(nodes, admin):
    documents = [document for document in corpus.documents() if document.is_json and b"\n" not in document.text]
    pairs = [(document.text, corpus.under("$causationId", document.text)) for document in documents]
    lines = b"".join(b'{"type":"T","data":%s,"metadata":%s}\n' % pair for pair in pairs)
    nodes.annals("stream", "append", "other-command-line", stdin=lines, user=WRITER)
    stored = [(event.data, event.metadata) for event in admin.read("other-command-line").events]
    assert stored == pairs, "the events have changed"


def test_a_hostile_body_of_a_request_is_rejected(nodes, nested_strings):
    small = [*corpus.documents(), corpus.overflow(20)]
    # The other endpoints would close the connection while a large body is being sent.
    large = [*small, corpus.overflow(nested_strings)]
    requests = [
        ("/api/streams/other-body", "type", large, WRITER),
        ("/api/append", "condition", large, WRITER),
        ("/api/append", "events", small, None),
        ("/api/query", "items", small, WRITER),
        ("/api/sql", "statement", small, WRITER),
        ("/api/erasures", "events", small, "admin"),
    ]
    failures = []
    for path, field, documents, user in requests:
        for document in documents:
            # A string is a valid type, so it goes into an array.
            response = nodes.request(path, corpus.under(field, b"[%s]" % document.text), user=user)
            if response.status != 400 and not (user is None and response.status == 401):
                failures.append(f"{document.name} to {path}: {response.status} {response.body[:100]}")
    assert_none(failures, "requests were not rejected")


def test_a_hostile_token_is_rejected(nodes, directory):
    # The header and the claims are parsed before any key is needed, so the provider does not have to exist.
    issuer = "https://127.0.0.1:1"
    provider = directory / "provider.toml"
    provider.write_text(f'name = "corp"\n[oidc]\nissuer = "{issuer}"\naudience = "annals"\n[groups]\nall = ["staff"]\n')
    nodes.annals("auth", "provider", "apply", provider)

    def token(header, claims):
        return ".".join(base64.urlsafe_b64encode(part).decode().rstrip("=") for part in (header, claims, b"signature"))

    # A token has at most 12 KiB.
    texts = [document.text for document in corpus.documents() if len(document.text) < 8000]
    texts += [corpus.nested_strings(16), b"[" * 4000 + b"]" * 4000]
    header = json.dumps({"alg": "RS256"}).encode()
    failures = []
    for text in texts:
        hostile_header = b'{"alg":"RS256","kid":%s}' % text
        for parts in [(text, b"{}"), (hostile_header, b"{}"), (header, text), (header, corpus.under("iss", text))]:
            response = nodes.request("/api/all", user=None, headers={"authorization": f"Bearer {token(*parts)}"})
            if response.status != 401:
                failures.append(f"{text[:40]}: {response.status} {response.body[:100]}")
    assert_none(failures, "tokens were not rejected")
