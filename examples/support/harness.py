"""Everything that the checks of the examples share: programs, requests, kills, and the tally."""

import atexit
import contextlib
import csv
import http.client
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback
import uuid
from collections import namedtuple
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/support"))
import launcher

HERE = Path(sys.argv[0]).resolve().parent
QUICK = "--quick" in sys.argv
CLUSTER = "ANNALS_KILL_LEADER_CMD" in os.environ
PATIENCE = 180  # seconds; only a failure uses them up

Answer = namedtuple("Answer", "status body headers token")
_verdicts, _programs = [], []
_killing = threading.Lock()  # Held from the kill of a leader until its restart.


def check(what, found, expected=True):
    _verdicts.append(found == expected)
    print(f"ok      {what}" if found == expected else f"FAILED  {what}: {found!r:.600}, not {expected!r:.600}")


def pick(document, *names):
    return tuple(document.get(name) for name in names)


def until(what, attempt):
    """Returns the first result of a function that is true."""
    deadline = time.monotonic() + PATIENCE
    while not (result := attempt()):
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.05)
    return result


def parallel(work, items, threads=8):
    with ThreadPoolExecutor(threads) as pool:
        return list(pool.map(work, items))


def output_lines(words, stdin=None, admin=False):
    """Runs the command line and returns its output. It is repeated if a kill has cut it off."""
    for attempt in range(20 if CLUSTER else 1):
        command = [os.environ["SERVER"], *map(str, words)]
        if admin:
            command += ["--server", os.environ["ADMIN_URL"]]
        # A command that takes longer than the time between two kills would never finish.
        with _killing if attempt else contextlib.nullcontext():
            done = subprocess.run(command, input=stdin, capture_output=True, text=True)
        if done.returncode == 0:
            return done.stdout.splitlines()
        time.sleep(0.5)
    raise RuntimeError(f"annals {words}: {done.stderr}")


def annals(*words, stdin=None, admin=False):
    """Runs the command line as the example's account or as the administrator, and returns its lines of JSON."""
    return [json.loads(line) for line in output_lines([*words, "-o", "json"], stdin, admin)]


def metric(name):
    """Returns the value of a metric on each node."""
    return [node.metric(name) for node in launcher.Cluster(Path(os.environ["ANNALS_CLUSTER_DIR"])).nodes]


def table(*words):
    """Runs the command line with `-o csv`, and returns each row as a dictionary of strings."""
    return list(csv.DictReader(output_lines([*words, "-o", "csv"])))


def documented_sql(*replacements):
    """Runs each statement in the SQL blocks of the example's README, after replacing (old, new) pairs in it.

    Returns the rows of each statement, with their columns between bars.
    """
    text = "".join(re.findall(r"```sql\n(.*?)```", (HERE / "README.md").read_text(), re.DOTALL))
    for old, new in replacements:
        text = text.replace(old, new)
    statements = re.sub(r"--.*", "", text).split(";")[:-1]
    return [["|".join(row.values()) for row in table("sql", statement)] for statement in statements]


def types(stream, *options):
    return [event["type"] for event in annals("stream", "read", stream, "--resolve-links", *options)]


def sql(statement):
    """Returns the rows of a statement in the example's PostgreSQL, with their columns between bars."""
    command = ["psql", "-XqAt", os.environ["DATABASE_URL"], "-c", statement]
    return subprocess.check_output(command, text=True, env=os.environ | {"PGTZ": "UTC"}).splitlines()


def free_port():
    """Returns a port that no other test uses until this process exits."""
    return launcher.free_ports(1)[0]


class Program:
    """The program of the example, with arguments and variables."""

    def __init__(self, *arguments, **variables):
        self.command, self.variables = [os.environ["PROGRAM"], *arguments], variables
        self.log = tempfile.NamedTemporaryFile("a")
        _programs.append(self)
        atexit.register(self.kill)
        self.start()

    def start(self):
        variables = os.environ | self.variables | {"NO_COLOR": "1"}
        self.process = subprocess.Popen(self.command, env=variables, stdout=self.log, stderr=self.log)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def lines(self):
        return Path(self.log.name).read_text().splitlines()


class App(Program):
    """The program as a server, with a client that behaves: it repeats with the same key what got no answer."""

    def __init__(self, **variables):
        self.address = (
            os.environ.get("LISTEN", "127.0.0.1:8080") if "--serve" in sys.argv else f"127.0.0.1:{free_port()}"
        )
        self.local = threading.local()
        super().__init__(LISTEN=self.address, **variables)
        until("the program listens", lambda: self.process.poll() or any("listening" in line for line in self.lines()))
        assert self.process.poll() is None, self.lines()

    def get(self, path, token=None, **options):
        return self.call("GET", path, **options, **({"annals_position": token} if token else {}))

    def post(self, path, body=None, **options):
        return self.call("POST", path, body, **options)

    def call(self, method, path, body=None, patient=True, **headers):
        headers = {"content_type": "application/json", "idempotency_key": uuid.uuid4()} | headers
        headers = {name.replace("_", "-"): str(value) for name, value in headers.items()}

        def attempt():
            connection = vars(self.local).setdefault("own", http.client.HTTPConnection(self.address, timeout=PATIENCE))
            try:
                connection.request(method, path, None if body is None else json.dumps(body), headers)
                response = connection.getresponse()
                text = response.read().decode()
            except OSError, http.client.HTTPException:
                return connection.close()
            if response.status == 503 and patient:
                return None
            answer = json.loads(text) if response.headers.get_content_subtype() == "json" else text
            return Answer(response.status, answer, response.headers, int(response.headers.get("annals-position", 0)))

        return until(f"{method} {path}", attempt)


class Kills:
    """On three nodes, kills the leader at once and then every five seconds, for as long as the block runs."""

    def __enter__(self):
        self.stop, self.pool = threading.Event(), ThreadPoolExecutor(1)
        self.kills = self.pool.submit(self._kill)

    def __exit__(self, *_):
        self.stop.set()
        if CLUSTER:
            print(f"        leaders killed meanwhile: {self.kills.result()}")

    def _kill(self):
        kills = 0
        while CLUSTER and not (kills and self.stop.is_set()):
            began = time.monotonic()
            with _killing:
                for command in "ANNALS_KILL_LEADER_CMD", "ANNALS_RESTART_CMD":
                    subprocess.run(os.environ[command], shell=True, check=True, stderr=subprocess.DEVNULL)
            kills += 1
            # On a slow machine the cluster still gets time to work.
            self.stop.wait(max(2, 5 - (time.monotonic() - began)))
        return kills


def main(steps, demo, *prefixes, sql_steps=None):
    """Checks the steps, or with --sql the `sql_steps`. With --serve it calls `demo`, which returns a running App."""
    if "--serve" in sys.argv:
        app = demo()
        print(f"\nIt runs at http://{app.address} until Ctrl-C. To look behind it:\n")
        for name in "ANNALS_URL", "ADMIN_URL":
            print(f"  export {name}='{os.environ[name]}'")
        print(f"  psql '{os.environ['DATABASE_URL']}'")
        signal.signal(signal.SIGINT, lambda *_: sys.exit())
        sys.exit(app.process.wait())
    if "--sql" in sys.argv:
        steps = sql_steps or sys.exit("this example has no SQL")
    try:
        steps()
        events = [event for prefix in prefixes for event in annals("log", "export", "--prefix", prefix, admin=True)]
        # An export carries the snapshots of its streams. Those are whole states, not events.
        events = [event for event in events if not event["stream"].startswith("$snapshot-")]
        size, name = max((len(json.dumps([event["data"], event.get("metadata")])), event["type"]) for event in events)
        check(f"the largest event is small: {name}, {size} bytes", size < 1000)
    except Exception:
        traceback.print_exc()
        _verdicts.append(False)
    if not all(_verdicts):
        for program in _programs:
            print(*program.lines()[-10:], sep="\n")
    print(f"{_verdicts.count(True)} passed, {_verdicts.count(False)} failed")
    sys.exit(not all(_verdicts))
