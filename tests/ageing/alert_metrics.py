"""Compares each metric behind an alert with an independent count of what its name says.

The metrics are enumerated from deploy/monitoring/rules. One without a check or a reason fails the run,
and tests/collect too.
"""

import contextlib
import http.server
import json
import os
import re
import resource
import shutil
import ssl
import subprocess
import sys
import threading
import time
import urllib.request

from harness import ROOT, Metrics, created, eventually, launcher, scrape

sys.path.insert(0, str(ROOT / "tests/monitoring"))
import sources

CHECKS = []

# Metrics that are 0 unless a fault is injected. The run checks that none counts anything else.
FAULTS = [
    "annals_archive_lag_seconds",
    "annals_archive_read_failures_total",
    "annals_checksum_failures_total",
    "annals_connections_refused_total",
    "annals_drain_waiting_seconds",
    "annals_projection_engines_killed_total",
    "annals_raft_peers_outdated_total",
    "annals_readers_parked_total",
    "annals_rocksdb_background_errors",
    "annals_rocksdb_write_stopped",
    "annals_timer_lag_seconds",
    "annals_tls_reloads_total",
    "annals_users_file_accounts_blocked",
    "annals_users_file_invalid",
    "annals_work_paused",
    "annals_work_suspended",
]

NOT_COUNTED = {
    "up": "Prometheus reports it",
    "annals_log_fsync_duration_seconds_bucket": "only the node can time its syncs",
    "annals_rocksdb_write_stall_seconds_total": "only RocksDB can time its stalls",
    "annals_raft_catch_ups_total": "whether a restarted node needs one depends on timing",
}

STREAMS = "event_store.client.streams.Streams"

# More than a group reads ahead, so that a part of its lag is unread.
BACKLOG = 1_500


def counts(*metrics):
    """Registers a check of these metrics."""

    def register(check):
        CHECKS.append((check, metrics))
        return check

    return register


def check_rows():
    """Asserts that this module has a row for exactly the metrics behind the alerts."""
    rules = sources.rules(ROOT)
    recorded = {rule.name: rule.expr for rule in rules if rule.kind == "record"}
    pending = [rule.expr for rule in rules if rule.kind == "alert"]
    used = set()
    while pending:
        for name in sources.metrics(pending.pop()) - used:
            used.add(name)
            if name in recorded:
                pending.append(recorded[name])
    rows = set(NOT_COUNTED).union(*(metrics for _, metrics in CHECKS))
    difference = (used - set(recorded)) ^ rows
    assert not difference, f"add or remove the rows for {sorted(difference)}"


def check_all(site, prefix):
    """Runs all checks, with names that start with the prefix. Returns the failures."""
    failures = []
    for check, _ in CHECKS:
        try:
            check(site, prefix)
        except AssertionError as error:
            failures.append(f"{check.__name__}: {error}")
    return failures


def assert_near(name, value, expected, tolerance):
    assert abs(value - expected) <= tolerance, f"{name} is {value}, not {expected}"


def assert_age(name, value, since):
    """After a jump, the log's time passes at nine tenths of real time. The gauges are seconds old."""
    age = time.monotonic() - since
    assert value > 0 and 0.9 * age - 4 <= value <= age + 1, f"{name} is {value}, not {age:.1f}"


@counts(*FAULTS)
def faults(site, _):
    for node in site.nodes:
        metrics = scrape(node)
        assert [name for name in FAULTS if metrics.sum(name) != 0] == []


@counts(
    "annals_build_info",
    "annals_clock_offset_seconds",
    "annals_config_last_reload_success",
    "annals_disk_free_bytes",
    "annals_disk_reserve_bytes",
    "annals_disk_total_bytes",
    "annals_log_lines_total",
    "annals_ready",
    "annals_start_timestamp_seconds",
    "annals_tls_certificate_expiry_timestamp_seconds",
    "process_max_fds",
    "process_open_fds",
)
def process(site, prefix):
    site.append(f"{prefix}-time", [{"type": "AppTimed", "data": {}}])
    lead = created(site.read(f"{prefix}-time")[-1]) - time.time()
    version = subprocess.check_output([site.cluster.binary, "--version"], text=True)
    certificate = site.cluster.directory / f"certs/node-{launcher.HOST}.crt"
    end = subprocess.check_output(["openssl", "x509", "-noout", "-enddate", "-in", certificate], text=True)

    def check(node):
        metrics = scrape(node)
        [(build, _)] = metrics.select("annals_build_info")
        assert build["version"] in version
        assert metrics.one("annals_ready") == metrics.one("annals_config_last_reload_success") == 1
        assert_near("the offset", metrics.one("annals_clock_offset_seconds"), lead, 10)
        started = (node.directory / "pid").stat().st_mtime
        assert_near("the start", metrics.one("annals_start_timestamp_seconds"), started, 30)
        expiry = metrics.one("annals_tls_certificate_expiry_timestamp_seconds", file="certificate")
        assert expiry == ssl.cert_time_to_seconds(end.strip().removeprefix("notAfter="))

        disk = shutil.disk_usage(node.data)
        for labels, free in metrics.select("annals_disk_free_bytes"):
            assert_near("the free space", free, disk.free, 100e6)
            assert metrics.one("annals_disk_total_bytes", **labels) == disk.total
            assert metrics.one("annals_disk_reserve_bytes", **labels) == site.settings["disk_reserve_bytes"]
        assert metrics.one("process_max_fds") == resource.prlimit(node.pid, resource.RLIMIT_NOFILE)[0]
        assert_near("the open files", metrics.one("process_open_fds"), len(os.listdir(f"/proc/{node.pid}/fd")), 3)
        errors = [line for line in site.lines_since_start(node) if re.search(r'\bERROR\b|"level":"error"', line)]
        assert metrics.sum("annals_log_lines_total", level="error") == len(errors)

    for node in site.nodes:
        eventually(node.name, lambda: check(node), 10)


@counts(
    "annals_node_info",
    "annals_raft_applied_index",
    "annals_raft_commit_index",
    "annals_raft_is_leader",
    "annals_raft_last_log_index",
    "annals_raft_leader_changes_total",
    "annals_raft_learners",
    "annals_raft_peer_match_index",
    "annals_raft_quorum_acked_seconds",
    "annals_raft_voters",
)
def replication(site, _):
    changes = [node.metric("annals_raft_leader_changes_total") for node in site.nodes]
    site.annals("cluster", "transfer-leader", login="admin")

    def check():
        leader = site.cluster.leader()
        indexes = set()
        for node, before in zip(site.nodes, changes, strict=True):
            metrics = scrape(node)
            assert metrics.one("annals_raft_leader_changes_total") == before + 1
            assert metrics.one("annals_raft_is_leader") == (node is leader)
            assert metrics.one("annals_node_info", role="leader" if node is leader else "follower") == 1
            assert metrics.one("annals_raft_voters") == len(site.nodes)
            assert metrics.one("annals_raft_learners") == 0
            assert metrics.one("annals_raft_quorum_acked_seconds") < 2
            indexes |= {metrics.one(f"annals_raft_{name}_index") for name in ["applied", "commit", "last_log"]}
            indexes |= {value for _, value in metrics.select("annals_raft_peer_match_index")}
        assert len(indexes) == 1, f"an idle cluster has the indexes {indexes}"

    eventually("all nodes agree", check)


@counts("annals_append_duration_seconds_bucket", "annals_append_requests_total", "grpc_server_handled_total")
def appends(site, prefix):
    def totals():
        metrics = scrape(*site.nodes)
        series = [
            ("annals_append_requests_total", {"result": "ok"}),
            ("annals_append_duration_seconds_bucket", {"le": "+Inf"}),
            ("grpc_server_handled_total", {"grpc_service": STREAMS, "grpc_method": "Append", "grpc_code": "OK"}),
        ]
        return [metrics.sum(name, **labels) for name, labels in series]

    before = totals()
    for _ in range(3):
        site.annals("stream", "append", f"{prefix}-counted", "--type", "AppCounted", "--data", "{}")
    assert totals() == [total + 3 for total in before], f"{before} became {totals()}"


@counts(
    "annals_backup_last_success_timestamp_seconds",
    "annals_scavenge_last_success_timestamp_seconds",
    "annals_scavenge_position",
    "annals_scavenge_running",
)
def maintenance(site, prefix):
    site.annals("backup", "create", "--to", site.directory / f"{prefix}-backup", login="admin")
    backed_up = time.time()
    metrics = site.await_scavenge()
    assert_near("the scavenge", metrics.one("annals_scavenge_last_success_timestamp_seconds"), time.time(), 5)
    assert metrics.one("annals_scavenge_position") == metrics.one("annals_scavenge_point")
    assert_near("the backup", metrics.one("annals_backup_last_success_timestamp_seconds"), backed_up, 5)


@counts(
    "annals_group_consumers", "annals_group_lag_events", "annals_group_oldest_parked_seconds", "annals_group_parked"
)
def groups(site, prefix):
    stream = f"{prefix}-lag"
    event = {"type": f"App{prefix}", "tags": [f"{prefix}:lag"], "data": {}}
    options = {stream: [], "$ce-app": [], f"$et-App{prefix}": [], f"$tag-{prefix}:lag": []}
    options["$all"] = ["--filter-stream", stream]

    def create(group, start):
        for source, flags in options.items():
            site.annals("group", "create", source, group, "--from", start, *flags, login="admin")

    def expect(name, group, expected):
        def check():
            metrics = scrape(site.cluster.leader())
            found = {source: metrics.one(name, source=source, group=group) for source in expected}
            assert found == expected, f"{found}, not {expected}"

        eventually(name, check, 20)

    # The sources have gaps, and more events than a group buffers.
    create("idle", "end")
    site.annals("group", "create", "$all", "everything", "--from", "end", login="admin")
    for _ in range(BACKLOG // 100):
        site.append(stream, [event] * 100)
        site.append("apart-1", [{"type": "Other", "data": {}}] * 10)
    try:
        expect("annals_group_lag_events", "idle", dict.fromkeys(options, BACKLOG))
        expect("annals_group_consumers", "idle", dict.fromkeys(options, 0))

        def lags_behind_the_log():
            metrics = scrape(site.cluster.leader())
            lag = metrics.one("annals_group_lag_events", group="everything")
            first = site.read(stream)[0]["position"]
            events = site.read("$all", login="admin", system="true", **{"from": first})
            assert_near("the lag on $all", lag, len(events), 20)  # The server keeps writing.

        eventually("a group on the whole log", lags_behind_the_log, 20)

        # After retention, only what is left counts. The category has older events too.
        site.set_metadata(stream, {"$maxCount": 700})
        site.await_scavenge()
        create("late", "start")
        expect("annals_group_lag_events", "late", dict.fromkeys(options, 700) | {"$ce-app": len(site.read("$ce-app"))})

        # Parked events are no lag.
        parked_at = time.monotonic()
        site.annals("group", "consume", stream, "late", "--limit", "2", "--", "sh", "-c", "exit 65")
        expect("annals_group_parked", "late", {stream: 2})
        with site.spawn("group", "consume", stream, "late"):
            expect("annals_group_consumers", "late", {stream: 1})
            expect("annals_group_lag_events", "late", {stream: 0})
        oldest = scrape(site.cluster.leader()).one("annals_group_oldest_parked_seconds", source=stream, group="late")
        assert_age("the oldest parked event", oldest, parked_at)
    finally:
        for group in map(json.loads, site.annals("group", "ls", "-o", "json", login="admin").splitlines()):
            site.annals("group", "delete", group["source"], group["group"], "--yes", login="admin")
        site.annals("stream", "delete", stream, "--yes")


@counts("annals_projection_failed_partitions", "annals_projection_faulted", "annals_projection_lag_positions")
def projections(site, prefix):
    stream = f"{prefix}-folded"
    selections = {
        "stream": f'fromStream("{stream}")',
        "category": 'fromCategory("app")',
        "type": 'fromStream("$et-AppFolded")',
        "partitions": 'fromCategory("app").foreachStream()',
        "all": "fromAll()",
    }
    handlers = '.when({ $init: () => ({}), AppFolded(state, event) { if (event.data.fails) throw new Error("x"); } })'

    def expect(name, expected, **exceptions):
        def check():
            # Only the node that runs a projection reports it.
            metrics = scrape(*site.nodes)
            found = {kind: metrics.one(name, projection=f"{prefix}-{kind}") for kind in selections}
            assert found == dict.fromkeys(selections, expected) | exceptions, found

        eventually(name, check)

    def append(**data):
        site.append(stream, [{"type": "AppFolded", "data": data}])

    append()
    for kind, selection in selections.items():
        site.annals(
            "projection", "create", f"{prefix}-{kind}", "--file", "-", stdin=selection + handlers, login="admin"
        )

    # Events that a projection does not select are no lag.
    site.append("apart-1", [{"type": "Other", "data": {}}] * 100)
    expect("annals_projection_lag_positions", 0)
    expect("annals_projection_faulted", 0)
    append(fails=True)
    expect("annals_projection_faulted", 1, partitions=0)
    expect("annals_projection_failed_partitions", 0, partitions=1)

    for kind in selections:
        site.annals("projection", "delete", f"{prefix}-{kind}", "--yes", login="admin")
    site.annals("stream", "delete", stream, "--yes")
    site.await_scavenge()


class Receiver(http.server.BaseHTTPRequestHandler):
    """Responds with the status that its server has been given."""

    def do_POST(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        self.send_response(self.server.status)
        self.send_header("content-length", "0")
        self.send_header("retry-after", "1")
        self.end_headers()

    def log_message(self, *_):
        pass


@counts("annals_connector_lag_seconds", "annals_connector_parked", "annals_connector_state")
def connectors(site, prefix):
    stream = f"{prefix}-sent"
    selections = {
        f"{prefix}-stream": f'stream = "{stream}"',
        f"{prefix}-category": 'categories = ["app"]',
        f"{prefix}-type": 'types = ["AppSent"]',
        f"{prefix}-all": "",
    }
    [port] = launcher.free_ports(1)

    def each(check):
        with contextlib.suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as response:
            metrics = Metrics(response.read().decode())
            return [check(metrics, name) for name in selections]
        raise AssertionError("the worker does not respond")

    def is_caught_up(metrics, name, parked=0):
        assert metrics.one("annals_connector_state", connector=name, state="running") == 1
        assert metrics.one("annals_connector_lag_seconds", connector=name) == 0
        assert metrics.one("annals_connector_parked", connector=name) == parked

    def is_blocked(metrics, name):
        assert metrics.one("annals_connector_state", connector=name, state="retrying") == 1
        assert_age(name, metrics.one("annals_connector_lag_seconds", connector=name), appended_at)

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as receiver:
        receiver.status = 503
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        target = f'kind = "http"\nurl = "http://127.0.0.1:{receiver.server_port}/"\nallow_private = true'
        for name, selection in selections.items():
            definition = site.directory / "connector.toml"
            definition.write_text(f'name = "{name}"\n[source]\nfrom = "end"\n{selection}\n[target]\n{target}\n')
            site.annals("connector", "apply", definition, "--no-check", login="admin")
        with site.spawn("connector", "run", "--listen", f"127.0.0.1:{port}"):
            eventually("the connectors run", lambda: each(is_caught_up))
            appended_at = time.monotonic()
            site.append(stream, [{"type": "AppSent", "data": {}}])
            time.sleep(6)  # Longer than the tolerance of an age.
            eventually("the connectors lag", lambda: each(is_blocked), 10)
            receiver.status = 400
            eventually("the event is parked", lambda: each(lambda *series: is_caught_up(*series, parked=1)), 120)
        receiver.shutdown()
    for name in selections:
        site.annals("connector", "delete", name, "--yes", login="admin")
