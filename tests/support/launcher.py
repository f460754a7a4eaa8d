#!/usr/bin/env python3
"""Starts, kills and restarts Annals nodes for tests, examples and benchmarks.

Python harnesses import this module. Shell scripts run it as a command, and JavaScript runs
that command through launcher.js. It needs Linux and only the standard library.

    tests/support/launcher.py run target/debug/annals --nodes 3 --tls -- COMMAND...

All state is kept in a directory, so that one process can kill and restart the nodes that
another has started:

    certs/, password    with TLS: the certificates, and the password of the admin account
    app.key, users.toml with TLS and a policy: the ordinary account
    node-N/node.json    the command line and port of a node
    node-N/pid          its current process; a restart changes it
    node-N/data, log    its data directory, and the output of all its processes

Nodes listen on 127.0.0.1 by default. They do not inherit variables that start with ANNALS_,
because a node would read those as settings.
"""

import argparse
import collections
import contextlib
import errno
import http.client
import json
import os
import random
import re
import secrets
import shlex
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HOST = "127.0.0.1"
ADMIN_PASSWORD = "changeit"

# The same ordinary account as that of `annals dev --accounts`.
USERS = """[[user]]
login = "app"
service = true
key_files = ["app.key"]
"""

# Timeouts are in seconds, and allow for a busy machine.
READY_TIMEOUT = 60
STOP_TIMEOUT = 20
ELECTION_TIMEOUT = 30
REQUEST_TIMEOUT = 5
POLL_INTERVAL = 0.02


class LaunchError(Exception):
    """A node did not start, stop or elect a leader as expected."""


# The sockets that hold this process's reservations of ports.
_reservations = []


def free_ports(count):
    """Returns distinct unused ports, and reserves them until this process exits.

    They are below the ephemeral range, so that no outgoing connection takes the port of a
    node while that node is down. The reservation keeps other tests away for the same time. It is
    a Unix socket with an abstract name, which the Rust tests use too.
    """
    ports = []
    while len(ports) < count:
        port = random.SystemRandom().randrange(10_000, 30_000)
        reservation = socket.socket(socket.AF_UNIX)
        try:
            reservation.bind(f"\0annals-test-port-{port}")
            with socket.socket() as probe:
                probe.bind((HOST, port))
        except OSError as error:
            reservation.close()
            if error.errno != errno.EADDRINUSE:
                raise
            continue
        _reservations.append(reservation)
        ports.append(port)
    return ports


def keep_ports_for(pid):
    """Keeps the ports of this process reserved until another process exits."""
    descriptors = [reservation.fileno() for reservation in _reservations]
    # The holder must not inherit the output, because the caller reads it to its end.
    subprocess.Popen(
        ["tail", f"--pid={pid}", "--sleep-interval=0.2", "--follow", os.devnull],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        pass_fds=descriptors,
    )


def clean_environment():
    """Returns the environment of this process without the variables that Annals reads."""
    return {name: value for name, value in os.environ.items() if not name.startswith("ANNALS_")}


def create_certificates(binary, directory):
    """Creates a CA and one certificate that all nodes share."""
    command = [binary, "cluster", "certs", "--out", directory, "--nodes", HOST]
    result = subprocess.run(command, capture_output=True, text=True)
    if result.returncode != 0:
        raise LaunchError(f"annals cluster certs failed: {result.stderr}")


def connection_string(addresses, ca_file=None, password=ADMIN_PASSWORD, login="admin"):
    """Returns the URL for a client. It signs in only with TLS."""
    hosts = ",".join(addresses)
    if ca_file:
        return f"kurrentdb://{login}:{password}@{hosts}?tls=true&tlsCaFile={ca_file}"
    return f"kurrentdb://{hosts}?tls=false"


class Node:
    """One node, running or not. As a context manager, it kills the node at the end."""

    def __init__(self, directory):
        """Opens a node that `create` has defined, possibly in another process."""
        self.directory = Path(directory).absolute()
        self.name = self.directory.name
        self.data = self.directory / "data"
        self.log = self.directory / "log"
        definition = self._definition()
        self.port = definition["port"]
        self.ca_file = definition["ca_file"]
        self.address = f"{definition['host']}:{self.port}"
        self.accounts = self.data / "accounts" if "--accounts" in definition["arguments"] else None
        self._child = None

    @classmethod
    def create(
        cls,
        binary,
        directory,
        *,
        host=HOST,
        namespace=None,
        port=None,
        dev=False,
        sql=False,
        policy=None,
        bootstrap=(),
        join=(),
        certs=None,
        settings=(),
        environment=None,
        log_level=None,
        detached=False,
    ):
        """Defines a node in a new directory, without starting it.

        host:       the IP address to listen on
        namespace:  the network namespace to run in, by the name that `ip netns` shows
        dev:        run `annals dev` instead of `annals serve`
        sql:        with `dev`: also run annals-sql, which must be beside the binary or on the PATH
        policy:     with `dev`: use --accounts, with the permissions in this file
        bootstrap:  the addresses of all initial members, including this node
        join:       addresses in an existing cluster. With neither this nor `bootstrap`, the
                    node uses restored data or waits to be added to a cluster.
        certs:      a directory from `create_certificates`; without it the node is insecure
        settings:   strings of the form NAME=VALUE
        environment: additional environment variables, as a dictionary
        detached:   run in a session of its own, which signals to the caller's process group
                    (such as Ctrl-C) do not reach
        """
        assert not (dev and (bootstrap or join or certs)), "annals dev runs alone, and creates its own certificates"
        assert dev or not sql, "only annals dev starts annals-sql"
        assert dev or not policy, "only annals dev applies a policy"
        directory = Path(directory).absolute()
        port = port or free_ports(1)[0]
        address = f"{host}:{port}"
        ca_file = f"{certs}/ca.crt" if certs else None

        if dev:
            arguments = ["dev", "--port", str(port)]
            # Nothing may depend on whether annals-sql happens to be built. With a port, it must start.
            arguments += ["--sql-port", "0"] if sql else ["--no-sql"]
            if policy:
                arguments += ["--accounts", "--policy", os.path.abspath(policy)]
                ca_file = f"{directory}/data/accounts/ca.crt"
        else:
            arguments = ["serve", "--listen", address, "--node-address", address]
            if certs:
                arguments += ["--tls-cert", f"{certs}/node-{host}.crt"]
                arguments += ["--tls-key", f"{certs}/node-{host}.key"]
                arguments += ["--tls-ca", ca_file]
            else:
                arguments += ["--insecure"]
        arguments += ["--data", str(directory / "data")]
        if bootstrap:
            arguments += ["--bootstrap", ",".join(bootstrap)]
        if join:
            arguments += ["--join", ",".join(join)]
        if log_level:
            arguments += ["--log", log_level]
        for setting in settings:
            arguments += ["--set", setting]

        definition = {
            "binary": os.path.abspath(shutil.which(binary) or binary),
            "arguments": arguments,
            "host": host,
            "namespace": namespace,
            "port": port,
            "ca_file": ca_file,
            "environment": environment or {},
            "detached": detached,
        }
        directory.mkdir(parents=True)
        (directory / "node.json").write_text(json.dumps(definition))
        return cls(directory)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()

    def _definition(self):
        return json.loads((self.directory / "node.json").read_text())

    @property
    def binary(self):
        """The program that the next start runs."""
        return self._definition()["binary"]

    def set_binary(self, binary):
        """Selects the program for later starts, as an upgrade does."""
        definition = self._definition()
        definition["binary"] = os.path.abspath(binary)
        (self.directory / "node.json").write_text(json.dumps(definition))

    @property
    def url(self):
        """The connection string for this node alone. With TLS, it signs in as the admin."""
        if self.accounts:
            return (self.accounts / "admin.url").read_text().strip()
        return connection_string([self.address], self.ca_file)

    # --- The process ---

    @property
    def pid(self):
        """The id of the latest process, which may have exited. None before the first start."""
        try:
            return int((self.directory / "pid").read_text())
        except FileNotFoundError:
            return None

    def is_running(self):
        """Returns whether any thread of the process is alive.

        After a kill, the main thread can be a zombie while other threads still hold the port.
        """
        pid = self.pid
        if pid is None:
            return False
        # Any of these files can disappear while it is being read.
        try:
            threads = os.listdir(f"/proc/{pid}/task")
        except OSError:
            return False
        for thread in threads:
            with contextlib.suppress(OSError):
                status = Path(f"/proc/{pid}/task/{thread}/status").read_bytes()
                if re.search(rb"(?m)^State:\s*[RSDTtPI]", status):
                    return True
        return False

    def start(self, *extra_arguments):
        """Starts the process and returns at once. The arguments apply to this start only."""
        assert not self.is_running(), f"{self.name} is already running"
        definition = self._definition()
        command = [definition["binary"], *definition["arguments"], *extra_arguments]
        if definition["namespace"]:
            # `ip` replaces itself with the node, so the process id is that of the node.
            command = ["ip", "netns", "exec", definition["namespace"], *command]
        with self.log.open("ab") as log:
            self._child = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=clean_environment() | definition["environment"],
                start_new_session=definition["detached"],
            )
        # Rename the file into place, so that another process never reads it half written.
        new_pid = self.directory / "pid.new"
        new_pid.write_text(f"{self._child.pid}\n")
        new_pid.replace(self.directory / "pid")

    def wait_ready(self, timeout=READY_TIMEOUT, probe="/readyz"):
        """Waits until the probe succeeds. Fails at once if the process exits."""
        deadline = time.monotonic() + timeout
        while True:
            with contextlib.suppress(OSError):
                self.get(probe)
                if not self.accounts or (self.accounts / "app.url").exists():
                    return
            if not self.is_running():
                raise LaunchError(f"the node in {self.directory} exited:\n{self.log_tail()}")
            if time.monotonic() > deadline:
                raise LaunchError(f"the node in {self.directory} was not ready in {timeout} s:\n{self.log_tail()}")
            time.sleep(POLL_INTERVAL)

    def stop(self, timeout=STOP_TIMEOUT):
        """Sends SIGTERM and waits for the exit. After the timeout, kills the node and fails.

        Returns the exit status if this object started the process, and None otherwise.
        """
        self._signal(signal.SIGTERM)
        deadline = time.monotonic() + timeout
        while self.is_running():
            if time.monotonic() > deadline:
                self.kill()
                raise LaunchError(f"the node in {self.directory} did not stop in {timeout} s")
            time.sleep(POLL_INTERVAL)
        return self._reap()

    def kill(self):
        """Sends SIGKILL and waits until the port is free. Does nothing to a stopped node."""
        self._signal(signal.SIGKILL)
        while self.is_running():
            time.sleep(POLL_INTERVAL)
        self._reap()

    def _signal(self, number):
        if self.is_running():
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def _reap(self):
        if self._child and self._child.pid == self.pid:
            return self._child.wait()
        return None

    # --- Observations ---

    def get(self, path):
        """Returns the body of a successful HTTP response. Raises OSError for anything else."""
        if self.ca_file:
            context = ssl.create_default_context(cafile=self.ca_file)
            connection = http.client.HTTPSConnection(self.address, timeout=REQUEST_TIMEOUT, context=context)
        else:
            connection = http.client.HTTPConnection(self.address, timeout=REQUEST_TIMEOUT)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            body = response.read().decode()
        except http.client.HTTPException as error:
            raise OSError(f"GET {path}: {error!r}") from error
        finally:
            connection.close()
        if response.status != 200:
            raise OSError(f"GET {path}: status {response.status}")
        return body

    def metric(self, name):
        """Returns the value of a metric without labels. Raises KeyError if there is none."""
        for line in self.get("/metrics").splitlines():
            if line.startswith(f"{name} "):
                return float(line.split()[1])
        raise KeyError(f"{self.name} has no metric {name}")

    def memory_bytes(self, field="VmRSS"):
        """Returns a size from /proc/PID/status, such as VmRSS, VmHWM or RssAnon."""
        return self._proc_field("status", field) * 1024

    def io_bytes(self, field):
        """Returns a counter from /proc/PID/io, such as rchar or write_bytes."""
        return self._proc_field("io", field)

    def _proc_field(self, file, field):
        for line in Path(f"/proc/{self.pid}/{file}").read_text().splitlines():
            if line.startswith(f"{field}:"):
                return int(line.split()[1])
        raise LaunchError(f"the node in {self.directory} exited:\n{self.log_tail()}")

    def disk_bytes(self, part=""):
        """Returns the space allocated to data files whose directory path contains `part`."""
        total = 0
        for directory, _, files in os.walk(self.data):
            if part not in directory:
                continue
            for file in files:
                # A compaction may delete the file at any time.
                with contextlib.suppress(FileNotFoundError):
                    total += os.stat(os.path.join(directory, file)).st_blocks * 512
        return total

    def log_lines(self):
        return self.log.read_text(errors="replace").splitlines()

    def log_tail(self, count=20):
        return "\n".join(self.log_lines()[-count:])


class Cluster:
    """The nodes in one directory. As a context manager, it kills them at the end."""

    def __init__(self, directory):
        """Opens a cluster that `create` has defined, possibly in another process."""
        self.directory = Path(directory).absolute()
        definitions = sorted(self.directory.glob("node-*/node.json"))
        self.nodes = [Node(definition.parent) for definition in definitions]
        if not self.nodes:
            raise LaunchError(f"there are no nodes in {self.directory}")
        self.addresses = [node.address for node in self.nodes]
        self.ca_file = self.nodes[0].ca_file

    @classmethod
    def create(
        cls,
        binary,
        directory,
        size=3,
        *,
        tls=False,
        password=ADMIN_PASSWORD,
        dev=False,
        policy=None,
        ports=None,
        settings=(),
        **options,
    ):
        """Defines the nodes of a new cluster, without starting them.

        With `tls`, the cluster also has accounts, and `password` is that of the admin. Pass
        `ports` to run on existing data, because a member keeps its address. `policy` is a file with
        permissions. It implies TLS, and adds the ordinary account `app`. See `Node.create` for
        the other options.
        """
        assert size == 1 or not dev, "annals dev runs alone"
        directory = Path(directory).absolute()
        directory.mkdir(parents=True, exist_ok=True)

        certs = None
        if policy and not dev:
            tls = True
            shutil.copy(policy, directory / "policies.json")
            (directory / "app.key").write_text(f"annals_{secrets.token_hex(8)}_{secrets.token_hex(32)}")
            (directory / "users.toml").write_text(USERS)
            settings = [f"users_file={directory}/users.toml", *settings]
        if tls:
            certs = directory / "certs"
            create_certificates(binary, certs)
            password_file = directory / "password"
            password_file.write_text(f"{password}\n")
            settings = [f"admin_password_file={password_file}", *settings]

        ports = ports or free_ports(size)
        assert len(ports) == size, "each node needs one port"
        members = [] if dev else [f"{HOST}:{port}" for port in ports]
        for number, port in enumerate(ports, 1):
            Node.create(
                binary,
                directory / f"node-{number}",
                port=port,
                dev=dev,
                policy=policy if dev else None,
                bootstrap=members,
                certs=certs,
                settings=settings,
                **options,
            )
        return cls(directory)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()

    @property
    def binary(self):
        """The program of the first node, for running commands against the cluster."""
        return self.nodes[0].binary

    @property
    def url(self):
        """The connection string for all nodes. With TLS, it signs in as the admin."""
        if self.nodes[0].accounts:
            return self.nodes[0].url
        if not self.ca_file:
            return connection_string(self.addresses)
        password = (self.directory / "password").read_text().strip()
        return connection_string(self.addresses, self.ca_file, password)

    @property
    def app_url(self):
        """The connection string of the ordinary account. The cluster must have a policy."""
        if self.nodes[0].accounts:
            return (self.nodes[0].accounts / "app.url").read_text().strip()
        key = (self.directory / "app.key").read_text()
        return connection_string(self.addresses, self.ca_file, key, "app")

    def start(self, *extra_arguments, timeout=READY_TIMEOUT):
        """Starts the nodes that are not running, waits for all, and returns those it started."""
        stopped = [node for node in self.nodes if not node.is_running()]
        # No node is ready without a quorum, so start all of them before waiting for any.
        for node in stopped:
            node.start(*extra_arguments)
        for node in self.nodes:
            node.wait_ready(timeout)

        # Only the first start applies the policy. From then on, it is in the log.
        policy = self.directory / "policies.json"
        if policy.exists():
            command = [self.binary, "auth", "policy", "apply", policy, "--server", self.url]
            result = subprocess.run(command, capture_output=True, text=True)
            if result.returncode != 0:
                raise LaunchError(f"annals auth policy apply failed: {result.stderr}")
            policy.unlink()
        return stopped

    def stop(self, timeout=STOP_TIMEOUT):
        for node in self.nodes:
            node.stop(timeout)

    def kill(self):
        for node in self.nodes:
            node.kill()

    def leader(self):
        """Waits for a running node that a majority of the running nodes report as the leader.

        One node's view is not enough: just after an election it may still name the old leader.
        """
        running = {node.port: node for node in self.nodes if node.is_running()}
        deadline = time.monotonic() + ELECTION_TIMEOUT
        while time.monotonic() < deadline:
            votes = collections.Counter()
            for node in running.values():
                with contextlib.suppress(OSError):
                    for member in json.loads(node.get("/gossip"))["members"]:
                        if member["state"] == "Leader":
                            votes[member["httpEndPointPort"]] += 1
            for port, count in votes.most_common():
                if port in running and count * 2 > len(running):
                    return running[port]
            time.sleep(0.1)
        raise LaunchError(f"the nodes in {self.directory} have no leader")


# --- The `run` command ---

RUN_HELP = """\
Starts a cluster, runs COMMAND, and stops the cluster. One node without --tls is `annals dev`.

The run fails if the command fails, if the nodes hold different events afterwards, or if a
node has exited, has panicked or does not stop. The data and logs are then kept.

The command finds these variables:

  ANNALS_URL               the connection string; with --policy, that of the ordinary account
  ADMIN_URL                the connection string of an administrator
  ANNALS_CLUSTER_DIR       the directory of the nodes, for launcher.Cluster. With TLS, its
                           subdirectory auth-secrets is the nodes' auth_secrets_dir
  ANNALS_NODE_PID          with one node: its process
  ANNALS_CLUSTER_URL       with three nodes: the same as ANNALS_URL
  ANNALS_KILL_LEADER_CMD   with three nodes: a shell command that kills the leader
  ANNALS_RESTART_CMD       with three nodes: a shell command that restarts all dead nodes
  ANNALS_USERS             with TLS: "yes", because the cluster has accounts
  ANNALS_BINARY            with TLS: the program, for managing the accounts
"""

RUN_SETTINGS = [
    # Tests of slow clients would take too long with the default.
    "stall_timeout_ms=1000",
]

STOP_SIGNALS = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]
INTERRUPTED_STATUS = 130


def report(message):
    print(message, file=sys.stderr, flush=True)


def handle_stop_signals(handler):
    for number in STOP_SIGNALS:
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, handler)


def exit_on_stop_signals():
    """Turns the signals into an exception, so that the nodes are killed on the way out."""
    handle_stop_signals(lambda *_: sys.exit(INTERRUPTED_STATUS))


def import_history(cluster, events):
    """Imports events with their original times, and leaves the cluster stopped.

    Times in the log never decrease, so this must happen before the admin account is created.
    """
    cluster.start("--set", "authentication=false")
    url = f"kurrentdb://{','.join(cluster.addresses)}?tlsCaFile={cluster.ca_file}"
    command = [cluster.binary, "log", "import", "--file", "-", "--server", url]
    if subprocess.run(command, input=events, stdout=subprocess.DEVNULL).returncode != 0:
        raise LaunchError("the import of the history failed")
    cluster.stop()


def command_environment(cluster, has_policy):
    """Returns the environment that RUN_HELP describes."""
    environment = dict(os.environ)
    for name in ["NODE_PID", "CLUSTER_URL", "KILL_LEADER_CMD", "RESTART_CMD"]:
        environment.pop(f"ANNALS_{name}", None)

    directory = str(cluster.directory)
    url = cluster.app_url if has_policy else cluster.url
    environment["ANNALS_URL"] = url
    environment["ADMIN_URL"] = cluster.url
    environment["ANNALS_CLUSTER_DIR"] = directory
    if cluster.ca_file:
        environment["ANNALS_USERS"] = "yes"
        environment["ANNALS_BINARY"] = cluster.binary
    if len(cluster.nodes) == 1:
        environment["ANNALS_NODE_PID"] = str(cluster.nodes[0].pid)
    else:
        launcher = [sys.executable, os.path.abspath(__file__)]
        environment["ANNALS_CLUSTER_URL"] = url
        environment["ANNALS_KILL_LEADER_CMD"] = shlex.join([*launcher, "kill-leader", directory])
        environment["ANNALS_RESTART_CMD"] = shlex.join([*launcher, "restart", directory])
    return environment


def run_to_completion(command, environment):
    """Runs a command and returns whether it succeeded.

    A stop signal takes effect only after the command has exited. Ctrl-C reaches the command
    too, and it may have servers of its own to clean up.
    """
    received = []
    handle_stop_signals(lambda number, _: received.append(number))
    status = subprocess.run(command, env=environment, close_fds=False).returncode
    exit_on_stop_signals()
    if received:
        sys.exit(INTERRUPTED_STATUS)
    return status == 0


def check_replicas(cluster):
    """Checks that all nodes hold the same events, byte for byte. Returns the failures."""
    failures = []
    try:
        restart(cluster)
    except LaunchError as error:
        report(error)
        failures.append("the dead nodes did not restart")
    print(flush=True)
    if subprocess.run([cluster.binary, "cluster", "hash", "--server", cluster.url]).returncode != 0:
        failures.append("the nodes differ")
    return failures


def stop_and_check(node):
    """Stops a node that should be running and should never have panicked. Returns the failures."""
    failures = []
    if not node.is_running():
        report(node.log_tail(40))
        failures.append(f"{node.name} is not running")
    try:
        node.stop()
    except LaunchError as error:
        report(error)
        failures.append(f"{node.name} did not stop")
    panics = [line for line in node.log_lines() if re.search(r"panic(ked)?\b", line)]
    if panics:
        report("\n".join(panics[:3]))
        failures.append(f"a panic in the log of {node.name}")
    return failures


def run_in(directory, arguments):
    """Runs the command against a new cluster in the directory. Returns the failures."""
    settings = list(RUN_SETTINGS)
    if arguments.tls:
        auth_secrets_dir = Path(directory, "auth-secrets")
        auth_secrets_dir.mkdir()
        settings.append(f"auth_secrets_dir={auth_secrets_dir}")
    cluster = Cluster.create(
        arguments.binary,
        directory,
        arguments.nodes,
        tls=arguments.tls,
        dev=arguments.nodes == 1 and not arguments.tls,
        settings=[*settings, *arguments.set],
        policy=arguments.policy,
        sql=arguments.sql,
        detached=True,
    )
    failures = []
    with cluster:
        if arguments.history:
            import_history(cluster, arguments.history.read_bytes())
        cluster.start()

        environment = command_environment(cluster, bool(arguments.policy))
        if not run_to_completion(arguments.command, environment):
            failures.append(shlex.join(arguments.command))

        if len(cluster.nodes) > 1:
            failures += check_replicas(cluster)
        for node in cluster.nodes:
            failures += stop_and_check(node)
    return failures


def run(arguments):
    directory = tempfile.mkdtemp(prefix="annals-cluster.")
    passed = False
    try:
        failures = run_in(directory, arguments)
        for failure in failures:
            report(f"failed: {failure}")
        passed = not failures
    finally:
        if passed:
            shutil.rmtree(directory)
        else:
            report(f"data and logs are kept in {directory}")
    if not passed:
        sys.exit(1)


# --- Commands for nodes that outlive the launcher ---


def print_nodes(nodes):
    print(json.dumps([{"address": node.address, "pid": node.pid} for node in nodes]))


def start(arguments):
    cluster = Cluster.create(
        arguments.binary,
        arguments.directory,
        arguments.nodes,
        dev=arguments.dev,
        settings=arguments.set,
    )
    with contextlib.ExitStack() as on_failure:
        on_failure.callback(cluster.kill)
        cluster.start(timeout=arguments.timeout)
        on_failure.pop_all()
    keep_ports_for(os.getppid())
    print_nodes(cluster.nodes)


def start_spare(arguments):
    node = Node.create(arguments.binary, arguments.directory / "node-1", certs=arguments.certs)
    with contextlib.ExitStack() as on_failure:
        on_failure.callback(node.kill)
        node.start()
        # A node is not ready until it is a member of a cluster.
        node.wait_ready(probe="/livez")
        on_failure.pop_all()
    keep_ports_for(os.getppid())
    print_nodes([node])


def reserve_port(pid):
    [port] = free_ports(1)
    keep_ports_for(pid)
    print(port)


def restart(cluster, timeout=READY_TIMEOUT):
    for node in cluster.start(timeout=timeout):
        report(f"restarted {node.name} on port {node.port}")


def kill_leader(cluster):
    leader = cluster.leader()
    leader.kill()
    report(f"killed the leader, {leader.name} on port {leader.port}")


def executable(path):
    if not (os.path.isfile(path) and os.access(path, os.X_OK)):
        raise argparse.ArgumentTypeError(f"{path} is not an executable file")
    return os.path.abspath(path)


def parse_arguments(words):
    raw = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=raw)
    actions = parser.add_subparsers(dest="action", required=True)

    action = actions.add_parser(
        "run",
        help="run a command against a temporary cluster",
        usage="%(prog)s BINARY [options] -- COMMAND...",
        description=RUN_HELP,
        formatter_class=raw,
    )
    action.add_argument("binary", type=executable)
    action.add_argument("--nodes", type=int, choices=[1, 3], default=1)
    action.add_argument("--tls", action="store_true", help="with TLS and accounts")
    action.add_argument("--policy", type=Path, help="with TLS, and as the account app with these permissions")
    action.add_argument("--set", action="append", default=[], metavar="NAME=VALUE")
    action.add_argument("--sql", action="store_true", help="on one node without --tls: also run annals-sql")
    action.add_argument("--history", type=Path, help="with --tls: import these events first, with their times")

    action = actions.add_parser("start", help="start a cluster and print its nodes as JSON")
    action.add_argument("binary", type=executable)
    action.add_argument("directory", type=Path)
    action.add_argument("--nodes", type=int, default=1)
    action.add_argument("--dev", action="store_true", help="run `annals dev`")
    action.add_argument("--set", action="append", default=[], metavar="NAME=VALUE")
    action.add_argument("--timeout", type=float, default=READY_TIMEOUT, help="in seconds")

    action = actions.add_parser("start-spare", help="start a node that belongs to no cluster")
    action.add_argument("binary", type=executable)
    action.add_argument("directory", type=Path)
    action.add_argument("--certs", help="the certificates of the cluster that will add it")

    action = actions.add_parser("restart", help="restart the dead nodes and wait until ready")
    action.add_argument("directory", type=Path)
    action.add_argument("--timeout", type=float, default=READY_TIMEOUT, help="in seconds")

    action = actions.add_parser("nodes", help="print the nodes as JSON")
    action.add_argument("directory", type=Path)

    action = actions.add_parser("kill-leader", help="kill the leader and wait for its exit")
    action.add_argument("directory", type=Path)

    action = actions.add_parser("kill", help="kill all nodes and wait for their exit")
    action.add_argument("directory", type=Path)
    action.add_argument("--node", type=int, metavar="N", help="only node-N")

    action = actions.add_parser("reserve-port", help="print an unused port, and reserve it")
    action.add_argument("pid", type=int, help="the reservation ends when this process exits")

    # Split the command off first: argparse would remove a second "--" from it.
    separator = words.index("--") if "--" in words else len(words)
    arguments = parser.parse_args(words[:separator])
    arguments.command = words[separator + 1 :]
    if arguments.action == "run":
        if not arguments.command:
            parser.error("give a command after --")
        if arguments.history and not arguments.tls:
            parser.error("--history requires --tls")
        if arguments.sql and (arguments.tls or arguments.nodes > 1):
            parser.error("--sql requires one node without --tls")
    return arguments


def main():
    arguments = parse_arguments(sys.argv[1:])
    exit_on_stop_signals()
    try:
        if arguments.action == "run":
            run(arguments)
        elif arguments.action == "start":
            start(arguments)
        elif arguments.action == "start-spare":
            start_spare(arguments)
        elif arguments.action == "restart":
            restart(Cluster(arguments.directory), arguments.timeout)
        elif arguments.action == "nodes":
            print_nodes(Cluster(arguments.directory).nodes)
        elif arguments.action == "reserve-port":
            reserve_port(arguments.pid)
        elif arguments.action == "kill-leader":
            kill_leader(Cluster(arguments.directory))
        elif arguments.action == "kill" and arguments.node:
            Node(arguments.directory / f"node-{arguments.node}").kill()
        elif arguments.action == "kill":
            Cluster(arguments.directory).kill()
    except (LaunchError, OSError) as error:
        sys.exit(f"tests/support/launcher.py: {error}")


if __name__ == "__main__":
    main()
