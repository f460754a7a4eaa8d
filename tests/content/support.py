"""The cluster that has the corpus, the ways to reach it, and the comparison of output with what was written."""

import base64
import contextlib
import http.client
import json
import os
import re
import ssl
import subprocess
import time
from dataclasses import dataclass
from urllib.parse import quote, urlencode

import corpus
import launcher

SERVER = os.environ["SERVER"]
SQL_SERVER = os.environ["SQL_SERVER"]

# In seconds. It only ends a test that would otherwise hang, so it allows for a busy machine.
TIMEOUT = 60

# All accounts have the same password.
PASSWORD = launcher.ADMIN_PASSWORD
WRITER = "writer"
READER = "reader"

EVENT_ID = re.compile(rb'"id":"([0-9a-f-]{36})"')
CRASH = re.compile(r"panicked|overflowed its stack")


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def ok(self):
        """Returns the body of a successful response."""
        assert self.status == 200, f"status {self.status}: {self.body[:300]}"
        return self.body


class Deployment:
    """Running nodes with TLS and accounts."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.directory = cluster.directory
        self._tls = ssl.create_default_context(cafile=cluster.ca_file)

    def url(self, user="admin"):
        return self.cluster.url.replace("admin:", f"{user}:", 1)

    def environment(self, user="admin"):
        return launcher.clean_environment() | {"ANNALS_URL": self.url(user)}

    def run(self, *arguments, stdin=b"", user="admin"):
        """Runs the command line. It may fail, but it must not crash."""
        command = [SERVER, *map(str, arguments)]
        result = subprocess.run(command, input=stdin, capture_output=True, timeout=TIMEOUT, env=self.environment(user))
        has_crashed = result.returncode < 0 or b"panicked" in result.stderr
        assert not has_crashed, f"annals {' '.join(command[1:4])[:80]} has crashed: {result.stderr[-300:]}"
        return result

    def annals(self, *arguments, exit_codes=(0,), **options):
        """Runs the command line, and returns its output."""
        result = self.run(*arguments, **options)
        output = result.stdout[-500:] + result.stderr[-500:]
        assert result.returncode in exit_codes, f"annals {arguments[:2]} exited with {result.returncode}: {output}"
        return result.stdout

    def json(self, *arguments, **options):
        """Runs a command that prints one object."""
        return json.loads(self.annals(*arguments, "-o", "json", **options))

    @contextlib.contextmanager
    def open(self, path, body=None, user="admin", headers=None, method=None, **parameters):
        """Sends a request to the first node, and yields the response before its body is read."""
        headers = {"content-type": "application/json", "annals-consistency": "linearizable"} | (headers or {})
        if user:
            headers["authorization"] = "Basic " + base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()
        target = quote(path) + (f"?{urlencode(parameters)}" if parameters else "")
        connection = http.client.HTTPSConnection(self.cluster.addresses[0], timeout=TIMEOUT, context=self._tls)
        with contextlib.closing(connection):
            connection.request(method or ("GET" if body is None else "POST"), target, body, headers)
            yield connection.getresponse()

    def request(self, path, body=None, **options):
        with self.open(path, body, **options) as response:
            return Response(response.status, response.headers, response.read())

    def pages(self, path, body=None, **parameters):
        """Returns the events of all pages of a read, as one string of bytes for each."""
        events = []
        while True:
            if body is None:
                page = self.request(path, **parameters).ok()
            else:
                page = self.request(path, json.dumps(body | parameters)).ok()
            assert_is_json(page)
            events += re.split(rb'(?<!"link":)(?=\{"stream":")', page)[1:]
            next_page = re.search(rb'"next":(\d+)', page[-100:])
            if not next_page:
                return events
            parameters["from"] = int(next_page[1])

    def wait_until(self, condition, what):
        """Polls until the condition returns a true value, and returns that value. Fails at once if a node dies."""
        deadline = time.monotonic() + TIMEOUT
        while not (value := condition()):
            self.assert_is_running()
            assert time.monotonic() < deadline, f"timed out waiting until {what}"
            time.sleep(0.2)
        return value

    def assert_is_running(self):
        for node in self.cluster.nodes:
            assert node.is_running(), f"{node.name} has died:\n{node.log_tail(4)}"

    @contextlib.contextmanager
    def background(self, name, command, environment):
        """Runs a program that must neither exit nor panic."""
        log = self.directory / f"{name}.log"
        with log.open("wb") as output:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment)
        try:
            yield log
        finally:
            exit_code = process.poll()
            process.kill()
            process.wait()
            text = log.read_text(errors="replace")
            assert exit_code is None and not CRASH.search(text), f"{name} has crashed: {text[-500:]}"


def read_corpus(client):
    """Reads the category of the corpus with the official client."""
    return client.official.get_stream(corpus.INDEX, resolve_links=True)


def assert_none(failures, what):
    assert not failures, f"{len(failures)} {what}: {failures[:12]}"


def assert_is_json(text):
    """Checks the syntax, unless the text is too deep for Python."""
    with contextlib.suppress(RecursionError):
        json.loads(text.decode(), parse_int=str, parse_float=str, parse_constant=int)


def assert_has_events(texts, expected):
    """Checks that each event is in one of the JSON objects, with the content that was written."""
    by_id = {}
    for text in texts:
        if found := EVENT_ID.search(text):
            by_id.setdefault(found[1].decode(), text)
    assert_none([event.name for event in expected if str(event.id) not in by_id], "events are missing")

    assert_none([event.name for event in expected if not event.is_in(by_id[str(event.id)])], "events have changed")


def assert_has_lines(output, expected):
    """As `assert_has_events`, for output with one event on each line."""
    lines = output.splitlines()
    for line in lines:
        assert_is_json(line)
    assert_has_events(lines, expected)


def assert_same_bytes(recorded, expected):
    """Compares the events that a client has read with those that were written, in order."""
    ids = [event.id for event in recorded]
    assert_none([event.name for event in expected if event.id not in ids], "events are missing")
    assert ids == [event.id for event in expected], "there are further events, or the order differs"
    pairs = zip(recorded, expected, strict=True)
    changed = [event.name for read, event in pairs if (read.data, read.metadata) != (event.data, event.metadata)]
    assert_none(changed, "events have changed")
