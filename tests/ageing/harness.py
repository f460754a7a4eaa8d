"""A cluster with TLS and the ordinary account `app`, whose clock and disks a test can disturb."""

import base64
import contextlib
import datetime
import http.client
import json
import re
import ssl
import struct
import subprocess
import sys
import tempfile
import time
import urllib.parse
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests/support"))
import launcher  # noqa: E402

DAY = 86_400
PATIENCE = 60  # seconds

OWN = {permission: ["app"] for permission in ["$r", "$w", "$d", "$mr", "$mw", "$manage"]}
CLOSED = {permission: [] for permission in ["$r", "$w", "$d", "$mr", "$mw"]}
OWN_PREFIXES = ["app-", "apart-", "$ce-app", "$et-App", "$tag-app", "$projections-app-"]
POLICY = {
    "streamPolicies": {"own": OWN, "closed": CLOSED},
    "streamRules": [{"startsWith": prefix, "policy": "own"} for prefix in OWN_PREFIXES],
    "defaultStreamRules": {"userStreams": "closed", "systemStreams": "closed"},
}

SAMPLE = re.compile(r"(\w+)(?:\{(.*)\})? (\S+)")
LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


def eventually(what, check, patience=PATIENCE):
    """Calls `check` until it raises no AssertionError, and returns its result."""
    deadline = time.monotonic() + patience
    while True:
        try:
            return check()
        except AssertionError as error:
            if time.monotonic() > deadline:
                raise AssertionError(f"{what}: {error}") from error
        time.sleep(0.25)


def created(event):
    """Returns the timestamp of an event in Unix seconds."""
    return datetime.datetime.fromisoformat(event["created"][:23] + "+00:00").timestamp()


class Metrics:
    """The samples of one scrape."""

    def __init__(self, text):
        matches = filter(None, map(SAMPLE.fullmatch, text.splitlines()))
        self.samples = [(match[1], dict(LABEL.findall(match[2] or "")), float(match[3])) for match in matches]

    def select(self, name, **labels):
        """Returns the labels and the value of each matching series."""
        return [(has, value) for named, has, value in self.samples if named == name and labels.items() <= has.items()]

    def sum(self, name, **labels):
        return sum(value for _, value in self.select(name, **labels))

    def one(self, name, **labels):
        series = self.select(name, **labels)
        assert len(series) == 1, f"{name}{labels} has {len(series)} series"
        return series[0][1]


def basic(credentials):
    return "Basic " + base64.b64encode(credentials.encode()).decode()


def scrape(*nodes):
    """Scrapes as the administrator, because only then do the series have the names of groups and projections."""
    headers = {"authorization": basic(f"admin:{launcher.ADMIN_PASSWORD}")}
    text = ""
    for node in nodes:
        context = ssl.create_default_context(cafile=node.ca_file)
        with contextlib.closing(http.client.HTTPSConnection(node.address, context=context, timeout=PATIENCE)) as https:
            https.request("GET", "/metrics", headers=headers)
            response = https.getresponse()
            assert response.status == 200, f"/metrics: {response.status}"
            text += response.read().decode()
    return Metrics(text)


class Site:
    """The nodes, their clock, and clients for them."""

    def __init__(self, binary, directory, size, settings):
        # The clock is that of the fault suite. libfaketime deadlocks with jemalloc.
        library = directory / "faults.so"
        sources = [ROOT / "jepsen-tests/testbed/src/wall_clock.c", ROOT / "tests/ageing/slow_disk.c"]
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, *sources, "-ldl"], check=True)
        self._slow_disk = directory / "slow-disk"
        self._clock = directory / "clock"
        self._clock.write_bytes(bytes(16))

        policy = directory / "policy.json"
        policy.write_text(json.dumps(POLICY))
        environment = {"LD_PRELOAD": str(library), "WALL_CLOCK": str(self._clock), "SLOW_DISK": str(self._slow_disk)}
        self.directory = directory
        self.settings = settings
        options = [f"{name}={value}" for name, value in settings.items()]
        self.cluster = launcher.Cluster.create(
            binary, directory / "cluster", size, policy=policy, settings=options, environment=environment
        )
        self.nodes = self.cluster.nodes
        self._lines_before_start = {}
        self._tls = ssl.create_default_context(cafile=self.cluster.ca_file)
        self._logins = {
            "app": "app:" + (self.cluster.directory / "app.key").read_text(),
            "admin": "admin:" + launcher.ADMIN_PASSWORD,
        }

    def start(self):
        """Starts the nodes that are not running, and waits for all."""
        for node in self.nodes:
            if not node.is_running():
                self._lines_before_start[node.name] = len(node.log_lines()) if node.log.exists() else 0
        self.cluster.start()

    def lines_since_start(self, node):
        return node.log_lines()[self._lines_before_start[node.name] :]

    def shift_clock(self, seconds):
        """Sets the clocks of all nodes this far ahead of the real time."""
        with self._clock.open("r+b") as file:
            file.write(struct.pack("=qq", seconds * 10**9, seconds * 10**9))

    @contextlib.contextmanager
    def slow_disks(self):
        """Within this block, each sync of each node takes at least 150 ms."""
        self._slow_disk.touch()
        try:
            yield
        finally:
            self._slow_disk.unlink()

    def annals(self, *arguments, login="app", stdin=None):
        """Runs a command, which must succeed, and returns its output."""
        url = self.cluster.app_url if login == "app" else self.cluster.url
        command = [self.cluster.binary, *map(str, arguments)]
        environment = launcher.clean_environment() | {"ANNALS_URL": url}
        result = subprocess.run(command, env=environment, input=stdin, capture_output=True, text=True, timeout=PATIENCE)
        assert result.returncode == 0, f"annals {arguments}: {result.stderr}"
        return result.stdout

    def connect(self, node=None):
        address = (node or self.nodes[0]).address
        return contextlib.closing(http.client.HTTPSConnection(address, context=self._tls, timeout=PATIENCE))

    def request(self, path, body=None, *, login="app", node=None, **query):
        """Returns the status and the JSON of a response of the HTTP API."""
        headers = {
            "authorization": basic(self._logins[login]),
            "content-type": "application/json",
        }
        target = urllib.parse.quote(path) + ("?" + urllib.parse.urlencode(query) if query else "")
        with self.connect(node) as connection:
            if body is None:
                connection.request("GET", target, headers=headers | {"annals-consistency": "linearizable"})
            else:
                connection.request("POST", target, json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, json.loads(response.read())

    def append(self, stream, events):
        for start in range(0, len(events), 100):
            status, body = self.request(f"/api/streams/{stream}", events[start : start + 100])
            assert status == 201, body

    def read(self, stream, **options):
        """Returns the visible events of a stream, an index or `$all`."""
        path = "/api/all" if stream == "$all" else f"/api/streams/{stream}"
        events = []
        while True:
            status, page = self.request(path, limit=1000, **options)
            if status == 404:
                return events
            assert status == 200, page
            events += page["events"]
            if page.get("next") is None:
                return events
            options["from"] = page["next"]

    def spawn(self, *arguments):
        """Runs a command as the administrator, until the returned context ends."""
        command = [self.cluster.binary, *map(str, arguments), "--server", self.cluster.url]
        return _killed(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))

    def await_scavenge(self):
        """Waits for the end of a scheduled scavenge that starts after this call. Returns the metrics then."""
        leader = self.cluster.leader()
        position = leader.metric("annals_position")

        def has_completed():
            metrics = scrape(leader)
            assert metrics.one("annals_scavenge_point") >= position
            assert metrics.one("annals_scavenge_running") == 0
            return metrics

        return eventually("a scheduled scavenge completes", has_completed)

    def set_metadata(self, stream, metadata, login="app"):
        self.annals("stream", "meta", "set", stream, json.dumps(metadata), "--yes", login=login)


@contextlib.contextmanager
def _killed(process):
    try:
        yield process
    finally:
        process.kill()
        process.wait()


@contextlib.contextmanager
def running_site(binary, size, settings):
    launcher.exit_on_stop_signals()
    with tempfile.TemporaryDirectory(prefix="annals-ageing.") as directory:
        site = Site(binary, Path(directory), size, settings)
        with site.cluster:
            site.start()
            try:
                eventually("the account exists", lambda: site.read("app-none"))
                yield site
            except AssertionError:
                for node in site.nodes:
                    print(f"--- {node.name}\n{node.log_tail()}", file=sys.stderr)
                raise
