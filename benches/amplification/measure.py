"""Runs the rows against nodes with TLS and accounts, and prints what each cost. See benches/README.md#amplification."""

import argparse
import collections
import contextlib
import json
import multiprocessing
import os
import queue
import resource
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import launcher
import rows
from table import CLOSED, OK, OPEN, PASSWORD, Http, Page, Row, Rpc
from wire import HOST, PATIENCE_SECONDS, Account, Seen

MIB = 1024 * 1024
WAIT_SECONDS_MAX = 1.0
# The time for which responses are left unread.
STALL_SECONDS = 8
# After a row that took more, the node is restarted. The next row would reuse that memory, and seem cheaper.
REUSED_MIB_MAX = 32
# The CPU time per second that the node needs for itself and for the second account.
IDLE_CPU_SHARE = 0.1
# The outcomes of requests that are rejected as too many.
TOO_MANY = {"UNAVAILABLE", "RESOURCE_EXHAUSTED", "429", "503", "53300", "28000", CLOSED}


class Target:
    """The node under attack, and annals-sql if the scene needs it."""

    def __init__(self, options, scene, directory):
        self.options = options
        self.scene = scene
        self.ports = dict(zip(["node", "sql", "sql-http"], launcher.free_ports(3), strict=True))
        settings = [*scene.settings, f"sql_address={HOST}:{self.ports['sql']}"] if scene.has_sql else scene.settings
        self.cluster = launcher.Cluster.create(
            options.annals, directory, 1, tls=True, password=PASSWORD, ports=[self.ports["node"]], settings=settings
        )
        [self.node] = self.cluster.nodes
        self.sql = None
        self.bystander = None
        self.pipe = None

    def account(self, login):
        return Account(self.ports, self.node.ca_file, login)

    def start(self):
        self.cluster.start(timeout=PATIENCE_SECONDS)
        self.prepare(Row(rows.append("started-1", ["{}"]), caller="admin"))
        if self.scene.has_sql:
            url = f"kurrentdb://{self.node.address}?tlsCaFile={self.node.ca_file}"
            command = [self.options.annals_sql, "--print-address", "--server", url, "--log", "error"]
            command += ["--listen", f"{HOST}:{self.ports['sql']}", "--http-listen", f"{HOST}:{self.ports['sql-http']}"]
            command += ["--temp-dir", self.cluster.directory]
            self.sql = subprocess.Popen(command, stdout=subprocess.PIPE, env=launcher.clean_environment())
            self.sql.stdout.readline()

    def restart(self):
        self.stop_sql()
        self.node.stop(timeout=PATIENCE_SECONDS)
        self.start()

    def stop_sql(self):
        if self.sql:
            self.sql.terminate()
            self.sql.communicate()
            self.sql = None

    def close(self):
        if self.bystander:
            self.bystander.kill()
        self.stop_sql()
        self.cluster.kill()

    def prepare(self, row):
        """Makes the requests of a row one by one. Repeats each until it is served and shows its text."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        with self.account(row.caller) as account:
            for number in range(rows.scaled(row.count)):
                while True:
                    seen = Seen(row.shows)
                    outcome = account.start(row.request, number=number).outcome(seen, True)
                    if outcome == OK and seen.found:
                        break
                    # The first administrator is created shortly after the node is ready.
                    if outcome not in (OK, "UNAVAILABLE", "UNAUTHENTICATED") or time.monotonic() > deadline:
                        raise RuntimeError(f"{row.name} as {row.caller}: {outcome} {seen.beginning}")
                    time.sleep(0.1)

    def start_bystander(self):
        self.pipe, other_end = multiprocessing.Pipe()
        arguments = self.ports, self.node.ca_file, other_end
        self.bystander = multiprocessing.Process(target=bystander, args=arguments, daemon=True)
        self.bystander.start()
        other_end.close()

    def audit_events(self):
        with self.account("admin") as admin:
            call = admin.start(Http("GET /api/streams/$audit?direction=backwards&limit=1"))
            return json.load(call.connection.getresponse())["events"][0]["revision"]

    def processes(self):
        """Script engines and SQL sessions are left out. They are processes with limits of their own."""
        return [Path(f"/proc/{process.pid}") for process in (self.node, self.sql) if process]

    def reset_peak_memory(self):
        for process in self.processes():
            (process / "clear_refs").write_text("5")

    def peak_memory_mib(self):
        peaks = [(process / "status").read_text().split("VmHWM:")[1].split()[0] for process in self.processes()]
        return sum(map(int, peaks)) / 1024

    def cpu_seconds(self):
        statistics = [(process / "stat").read_text().rsplit(")", 1)[1].split() for process in self.processes()]
        return sum(int(fields[11]) + int(fields[12]) for fields in statistics) / os.sysconf("SC_CLK_TCK")


def bystander(ports, ca_file, pipe):
    """Appends small events from each message to the next, and then reports the longest wait and the failures."""
    request = rows.append("bystander-1", ["{}"])
    while pipe.recv():
        with Account(ports, ca_file, "bystander") as account:
            account.start(request).outcome(Seen(""), True)
            pipe.send("ready")
            longest_wait = 0.0
            failures = 0
            while True:
                begun = time.monotonic()
                failures += account.start(request).outcome(Seen(""), True) != OK
                longest_wait = max(longest_wait, time.monotonic() - begun)
                if pipe.poll(0.02):
                    break
        pipe.recv()
        pipe.send((longest_wait, failures))


def read_all(account, row, requests):
    """Makes the requests, and returns the outcome and the response of each."""

    def call(number):
        seen = Seen(row.shows)
        return account.start(row.request, requests[number], number, len(requests)).outcome(seen, True), seen

    with ThreadPoolExecutor(min(row.at_once, len(requests)), initializer=os.nice, initargs=[row.niceness]) as pool:
        return list(pool.map(call, range(len(requests))))


def examine(calls, row):
    """Returns the outcomes of the first few calls that were left unread. Some may be waiting for the others to end."""
    results = queue.SimpleQueue()

    def read(call):
        seen = Seen(row.shows)
        results.put((call.state(seen) if row.expect == OPEN else call.outcome(seen, False), seen))

    for call in calls[: row.examined]:
        threading.Thread(target=read, args=[call], daemon=True).start()
    outcomes = []
    with contextlib.suppress(queue.Empty):
        for _ in calls[: row.examined]:
            is_served = any(outcome == row.expect for outcome, _ in outcomes)
            outcomes.append(results.get(timeout=0.2 if is_served else PATIENCE_SECONDS))
    return outcomes


def attack(target, account, row, requests):
    """Returns the outcomes of the requests, and that of the other account's request."""
    if row.unread:
        count = len(requests)
        calls = []
        for number, request in enumerate(requests):
            calls.append(account.start(row.request, request, number, count, True))
            time.sleep(row.pause_seconds * rows.SCALE)
        time.sleep(max(STALL_SECONDS * rows.SCALE, 0.5))
    else:
        outcomes = read_all(account, row, requests)

    spared = OK
    if row.spares:
        with target.account("bystander") as other:
            spared = other.start(row.spares).outcome(Seen(""), True)
    return examine(calls, row) if row.unread else outcomes, spared


def outcome_problems(row, outcomes):
    """Reports requests that did something else than the row claims, because their cost would prove nothing."""
    for outcome, seen in outcomes:
        if outcome != row.expect and outcome not in TOO_MANY:
            return [f"expected {row.expect}, got {outcome} {seen.beginning}"]
    if not any(outcome == row.expect and seen.found for outcome, seen in outcomes):
        first = f"{outcomes[0][0]} {outcomes[0][1].beginning}" if outcomes else "no response"
        return [f"expected {row.expect} with {row.shows!r}, got {first}"]
    return []


def measure(target, row):
    """Prints the line of one row. Returns its problems, and the memory that it took in MiB."""
    # Building the requests and verifying the passwords are no part of the attack.
    requests = [row.request.encode(number) for number in range(rows.scaled(row.count))]
    with target.account(row.caller) as account:
        account.start(Rpc("Identities/WhoAmI")).outcome(Seen(""), True)
        if isinstance(row.request, Page) and row.caller:
            account.sign_in()
        account.sent_bytes = 0
        audit_before = target.audit_events() if row.audit_events else 0
        target.pipe.send("start")
        target.pipe.recv()

        target.reset_peak_memory()
        memory_before = target.peak_memory_mib()
        cpu_before = target.cpu_seconds()
        begun = time.monotonic()
        try:
            outcomes, spared = attack(target, account, row, requests)
            seconds = time.monotonic() - begun
            cpu = target.cpu_seconds() - cpu_before
            memory = target.peak_memory_mib() - memory_before
        finally:
            target.pipe.send("stop")
            longest_wait, failures = target.pipe.recv()

    # Compare with the limits. Times mean nothing at a reduced size, which is for debug builds and busy machines.
    problems = outcome_problems(row, outcomes)
    if spared != OK:
        problems.append(f"another account's {row.spares.name} got {spared}")
    if failures:
        problems.append(f"{failures} appends of another account failed")
    if memory > row.memory_mib:
        problems.append(f"more than {row.memory_mib} MiB")
    if row.audit_events and (audited := target.audit_events() - audit_before) > row.audit_events:
        problems.append(f"{audited} events in $audit")
    if rows.SCALE == 1 and cpu > row.cpu_seconds + IDLE_CPU_SHARE * seconds:
        problems.append(f"more than {row.cpu_seconds} s of CPU")
    if rows.SCALE == 1 and longest_wait > WAIT_SECONDS_MAX:
        problems.append(f"another account waited more than {WAIT_SECONDS_MAX} s")

    counts = collections.Counter(outcome for outcome, _ in outcomes)
    summary = ", ".join(f"{count} {outcome}" for outcome, count in counts.most_common())
    figures = (
        f"{account.sent_bytes:,} | {summary} | {seconds:.1f} | {cpu:.2f} | {memory:.0f} | {longest_wait * 1e3:,.0f}"
    )
    print(f"| {row.name} | {len(requests):,} | {figures} | {'; '.join(problems) or 'ok'} |", flush=True)
    return problems, memory


def run_scene(options, scene, chosen):
    """Returns the names of the rows that failed."""
    failed = []
    with (
        tempfile.TemporaryDirectory(prefix="annals-amplification-") as directory,
        contextlib.closing(Target(options, scene, directory)) as target,
    ):
        target.start()
        for step in rows.ACCOUNTS + scene.setup:
            target.prepare(step)
        target.start_bystander()

        # The first restart releases the memory of the setup.
        needs_restart = bool(scene.setup)
        for row in chosen:
            if needs_restart:
                target.restart()
            try:
                problems, memory_mib = measure(target, row)
            except Exception as error:
                problems, memory_mib = [error], 0
                print(f"| {row.name} | | | | | | | | did not run: {error!r:.300} |", flush=True)
            if problems:
                failed.append(row.name)
            needs_restart = memory_mib > REUSED_MIB_MAX or not target.node.is_running()
    return failed


def main():
    parser = argparse.ArgumentParser(prog="benches/amplification/run", description=__doc__)
    parser.add_argument("annals", type=launcher.executable, help="the node; use a release build at full size")
    parser.add_argument("annals_sql", type=launcher.executable)
    parser.add_argument("names", nargs="*", help="run only these scenes, and the rows whose names contain one of these")
    parser.add_argument("--scale", type=float, default=1, help="of sizes and counts; below 1, times are not checked")
    options = parser.parse_intermixed_args()
    rows.SCALE = options.scale
    multiprocessing.set_start_method("spawn")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    launcher.exit_on_stop_signals()

    scene_names = {scene.name for scene in rows.SCENES}
    words = [name for name in options.names if name not in scene_names]
    for word in words:
        if not any(word in row.name for scene in rows.SCENES for row in scene.rows):
            parser.error(f"{word!r} is neither a scene nor a part of a row's name")

    failed = []
    for scene in rows.SCENES:
        is_whole = not options.names or scene.name in options.names
        chosen = [row for row in scene.rows if is_whole or any(word in row.name for word in words)]
        if chosen:
            print(f"\n| {scene.name} | requests | bytes sent | outcomes | s | CPU s | peak MiB | longest wait ms | |")
            print("|---|--:|--:|---|--:|--:|--:|--:|---|", flush=True)
            failed += run_scene(options, scene, chosen)
    if failed:
        sys.exit("\n".join([f"\n{len(failed)} rows failed:", *failed]))


if __name__ == "__main__":
    main()
