"""A connector worker, with an HTTP sink and a file sink. tests/connectors/test_corpus.py has the other connectors."""

import base64
import http.server
import json
import subprocess
import threading

import corpus
import launcher
import pytest
from support import SERVER, WRITER, assert_has_lines, assert_none

SOURCE = f'[source]\ncategories = ["{corpus.CATEGORY}"]\nfrom = "start"\n'


class Receiver(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        self.server.bodies[self.path, self.headers["ce-id"]] = body
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def receiver():
    with http.server.ThreadingHTTPServer((launcher.HOST, 0), Receiver) as server:
        server.bodies = {}
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def worker(nodes, directory):
    with nodes.background("worker", [SERVER, "connector", "run", "--files-dir", directory], nodes.environment()):
        yield


@pytest.fixture
def connector(nodes, directory, worker):
    """Returns a function that starts a connector. It is deleted after the test."""
    names = []

    def apply(name, target, source=SOURCE):
        file = directory / f"{name}.toml"
        file.write_text(f'name = "{name}"\n{source}\n[target]\n{target}\n')
        nodes.annals("connector", "apply", file, "--files-dir", directory)
        names.append(name)
        return file

    yield apply
    for name in names:
        nodes.annals("connector", "delete", name, "--yes")


def http_target(receiver, path):
    return f'kind = "http"\nurl = "http://{launcher.HOST}:{receiver.server_port}{path}"\nallow_private = true\n'


def test_an_http_sink_sends_the_data_unchanged(nodes, connector, receiver, written):
    connector("plain", http_target(receiver, "/plain"))
    nodes.wait_until(
        lambda: all(("/plain", str(event.id)) in receiver.bodies for event in written.events), "all is sent"
    )
    changed = [event.name for event in written.events if receiver.bodies["/plain", str(event.id)] != event.data]
    assert_none(changed, "events have changed")


def test_an_expression_maps_an_event_or_parks_it(nodes, page, connector, receiver, written):
    # A connector stops once it has parked 100 events, so the expression reads only one key of the metadata.
    body = """body = '{id, data, cause: .metadata["$causationId"]}'"""
    file = connector("mapped", http_target(receiver, "/mapped") + body)

    def is_sent(event):
        return ("/mapped", str(event.id)) in receiver.bodies

    def is_done():
        if not is_sent(written.sentinel):
            return False
        parked = nodes.json("connector", "show", "mapped")["parked"]
        return parked + sum(map(is_sent, written.events)) == len(written.events)

    nodes.wait_until(is_done, "every event is sent or parked")
    [raw_value] = written.named("raw-value as data")
    sent = json.loads(receiver.bodies["/mapped", str(raw_value.id)])
    assert sent["data"] == json.loads(raw_value.data), sent

    page("/connectors/mapped")
    for output in ("table", "json"):
        nodes.annals("connector", "parked", "ls", "mapped", "-o", output)
    preview = nodes.annals("connector", "test", file, "--limit", 100, "-o", "json", exit_codes=(0, 1))
    assert b"healthy-sentinel" in preview, "the preview lacks the sentinel"


def test_a_file_sink(nodes, directory, connector, written):
    lake = directory / "lake"
    columns = 'columns = { a = { value = ".data.a", type = "text" } }'
    connector("lake", f'kind = "files"\npath = "{lake}"\nformat = "ndjson"\ncut_seconds = 1\n{columns}')

    def lines():
        files = sorted(lake.glob("date=*/*.zst"))
        output = files and subprocess.run(["zstd", "-dc", *files], capture_output=True, check=True).stdout
        return output if output and b"healthy-sentinel" in output else None

    assert_has_lines(nodes.wait_until(lines, "the sentinel is in a file"), written.events)


def test_every_entry_point_has_the_same_json_form(nodes, admin, connector, receiver):
    stream = "other-form"
    odd = [b"", b"{\n}\n", b"null", b'{"n": 1.50}', b"\xff\x00", b'{"base64":"/wA="}', '"\u202e"'.encode()]
    contents = [(data, metadata) for data in odd for metadata in odd]

    def stored(name):
        return [(event.data, event.metadata) for event in admin.read(name).events]

    def append_over_http(name, lines):
        response = nodes.request(f"/api/streams/{name}", b"[%s]" % b",".join(lines), user=WRITER)
        assert response.status == 201, response.body[:300]

    def line(data, metadata):
        encoded = {"dataBase64": base64.b64encode(data).decode(), "metadataBase64": base64.b64encode(metadata).decode()}
        return json.dumps({"type": "T", "json": True} | encoded).encode()

    append_over_http(stream, [line(*content) for content in contents])
    assert stored(stream) == contents
    printed = nodes.annals("stream", "read", stream, "-o", "json", user=WRITER).splitlines()
    events = [json.loads(text) for text in printed]

    source = f'[source]\nstream = "{stream}"\nfrom = "start"\n'
    connector("form", http_target(receiver, "/form") + 'format = "event"', source)
    keys = [("/form", event["id"]) for event in events]
    nodes.wait_until(lambda: all(key in receiver.bodies for key in keys), "all is sent")
    sent = [receiver.bodies[key] for key in keys]
    exported = nodes.annals("log", "export", "--stream", stream).splitlines()
    page = nodes.request(f"/api/streams/{stream}", user=WRITER).ok()
    assert exported == sent
    assert b'{"events":[%s],' % b",".join(sent) in page
    assert events == [json.loads(text) for text in sent]

    # What one entry point prints, another accepts.
    append_over_http(f"{stream}-http", printed)
    nodes.annals("stream", "append", f"{stream}-cli", stdin=b"\n".join(sent), user=WRITER)
    assert stored(f"{stream}-http") == contents
    assert stored(f"{stream}-cli") == contents

    # A resolved link has both authors.
    links = f"{stream}-links"
    nodes.annals("stream", "append", links, "--type", "$>", "--data", f"0@{stream}", "--binary")
    resolved = nodes.json("stream", "read", links, "--resolve-links")
    assert json.loads(nodes.request(f"/api/streams/{links}").ok())["events"] == [resolved]
    link = resolved.pop("link")
    assert resolved == events[0]
    assert (resolved["createdBy"], link["createdBy"], link["stream"], link["revision"]) == (WRITER, "admin", links, 0)
