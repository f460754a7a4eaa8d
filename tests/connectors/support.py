"""Connectors, workers, and the oracle: events carry their number `n` and that of their stream, `s`."""

import contextlib
import functools
import json
import os
import re
import subprocess
import time
import urllib.error
import urllib.request
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import servers
from harness import annals, free_port, until

FULL = "FULL" in os.environ
TARGETS = ["postgres", "http", "parquet", "ndjson", "kafka", "nats", "rabbitmq"]
FILES = servers.directory()
SECRETS = servers.directory()
# For workers and for `apply`.
os.environ |= {
    "ANNALS_CONNECTOR_SECRETS_DIR": str(SECRETS),
    "ANNALS_CONNECTOR_ENV_PREFIX": "CONNECTOR_",
    "ANNALS_CONNECTOR_FILES_DIR": str(FILES.parent),
    "ANNALS_CONNECTOR_S3_BUCKETS": "*",
}
# Everything that a test has started. It is ended after the test.
started = contextlib.ExitStack()


@functools.cache
def system(kind):
    return getattr(servers, kind.title())()


@functools.cache
def worker_url():
    """Makes an account with only the permissions that docs/concepts/connectors.md names."""
    annals("user", "create", "worker", "--group", "$connectors", "--password-stdin", stdin="the-workers-own")
    annals("stream", "meta", "set", "$all", '{"$acl": {"$r": "$connectors"}}')
    return os.environ["ANNALS_URL"].replace("admin:changeit", "worker:the-workers-own")


def load(events):
    """Appends events, and returns the position of the last one."""
    more = {"type": "Counted", "created": time.strftime("%FT%TZ", time.gmtime())}
    lines = (json.dumps({"id": str(uuid.uuid4())} | more | event) + "\n" for event in events)
    options = ["--append", "--allow-new-times", "--no-verify", "--file", "-"]
    return annals("log", "import", *options, stdin="".join(lines))[0]["position"]


def meanwhile(work):
    return started.enter_context(ThreadPoolExecutor(1)).submit(work)


def kill_leader():
    for command in "ANNALS_KILL_LEADER_CMD", "ANNALS_RESTART_CMD":
        subprocess.run(os.environ[command], shell=True, check=True)


def rejection(definition, *options):
    """Returns the message with which a definition is rejected."""
    command = [os.environ["SERVER"], "connector", "apply", "/dev/stdin", *options]
    done = subprocess.run(command, input=definition, capture_output=True, text=True)
    assert done.returncode != 0, definition
    return done.stderr


def post(worker, name, body, headers):
    """Repeats as senders do. Returns the status and the answer."""
    data = body.encode() if isinstance(body, str) else body

    def attempt():
        request = urllib.request.Request(f"http://127.0.0.1:{worker.port}/in/{name}", data, headers)
        try:
            answer = urllib.request.urlopen(request)
        except urllib.error.HTTPError as error:
            answer = error
        return answer.status not in (404, 429, 503) and (answer.status, json.load(answer))

    return until("the delivery is answered", attempt)


class Worker:
    def __init__(self, *options, **variables):
        self.port, self.variables = free_port(), os.environ | {"ANNALS_URL": worker_url()} | variables
        self.command = [os.environ["SERVER"], "connector", "run", f"--listen=127.0.0.1:{self.port}", *options]
        self.log = FILES / f"{uuid.uuid4()}.log"
        started.callback(lambda: print(self.log.read_text()[-1500:]))
        started.callback(self.kill)
        self.start()

    def start(self):
        self.process = subprocess.Popen(self.command, env=self.variables, stderr=self.log.open("a"))
        until("the worker listens", lambda: servers.listens(self.port) or self.process.poll())

    def kill(self):
        self.process.kill()
        self.process.wait()
        assert "panic" not in self.log.read_text()

    def restart(self):
        self.kill()
        self.start()

    def samples(self, name, label=""):
        """Returns the value of each series of a metric."""
        text = urllib.request.urlopen(f"http://127.0.0.1:{self.port}/metrics").read().decode()
        return list(map(float, re.findall(rf"(?m)^annals_connector_{name}{{.*{label}.*}} (.*)", text)))

    def metric(self, name, label=""):
        return sum(self.samples(name, label))

    def peak_mb(self):
        return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())[1]) / 1000


class Connector:
    def __init__(self, definition=None):
        self.name = re.search('name = "(.*)"', definition)[1] if definition else f"c{uuid.uuid4().hex[:8]}"
        self.file = FILES / f"{self.name}.toml"
        if definition:
            self.define(definition)

    def define(self, definition):
        is_new = not self.file.exists()
        self.file.write_text(definition)
        annals("connector", "apply", self.file)
        if is_new:
            started.callback(self, "delete", "--yes")

    def apply(self, source, target):
        self.define(f"name = '{self.name}'\n[source]\n{source}\n[target]\n{target}")
        return self

    def __call__(self, command, *options):
        return annals("connector", *command.split(), self.name, *options)

    def wait(self, holds=lambda _: True, **fields):
        def look():
            [self.status] = self("show")
            return self.status.items() >= fields.items() and holds(self.status) or time.sleep(0.4)

        try:
            until(fields, look)
        finally:
            print(self.status | {"definition": "…"})
        return self.status

    def allow_two_owners(self):
        annals("group", "delete", "$connectors-owners", self.name, "--yes")
        annals("group", "create", "$connectors-owners", self.name)


class Sink(Connector):
    """A connector from a category of its own."""

    def __init__(self, kind, more="", category=None):
        super().__init__()
        self.system, self.count, self.last = system(kind), 0, 0
        self.source = f"categories = ['{category or self.name}']\nfrom = 'end'"
        self.target = f"{self.system.target(self.name)}\n{more}"
        self.apply(self.source, self.target)

    def events(self, count):
        self.count += count
        return [
            {"stream": f"{self.name}-{n % 500}", "data": {"n": n, "s": n % 500}}
            for n in range(self.count - count, self.count)
        ]

    def append(self, count):
        self.last = load(self.events(count))

    def flow(self, count, seconds):
        """Appends evenly in the background."""
        return meanwhile(lambda: [(self.append(count // (2 * seconds)), time.sleep(0.3)) for _ in range(2 * seconds)])

    def found(self):
        self.wait(lambda status: status["position"] >= self.last, state="running")
        return self.system.read(self.name)

    def verify(self, interruptions=0, without=(), ordered=True):
        found = self.found()
        first = list({data["n"]: data for data in found}.values())
        wrong = {data["n"] for data in first} ^ (set(range(self.count)) - set(without))
        assert len(wrong) == 0, f"events are missing, or were not to be sent: {sorted(wrong)[:10]}"
        repeats = len(found) - len(first)
        assert repeats <= (0 if self.system.exactly_once else 2_000 * interruptions), "events are repeated"
        newest = {}
        for data in first if ordered else []:
            assert newest.get(data["s"], -1) < data["n"], "a stream is out of order"
            newest[data["s"]] = data["n"]
        print(f"{self.count} events, {interruptions} interruptions, {repeats} repeats")


class Sinks(Sink):
    """Sinks of several kinds that read the same events."""

    def __init__(self, kinds):
        super().__init__(kinds[0])
        self.all = [self, *(Sink(kind, category=self.name) for kind in kinds[1:])]

    def verify(self, *arguments):
        for sink in self.all:
            sink.count, sink.last = self.count, self.last
            Sink.verify(sink, *arguments)


# The first needs no broker.
FAMILIES = {"plain": TARGETS[:4], "brokers": TARGETS[4:]}
