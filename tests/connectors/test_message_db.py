"""The commands of docs/guides/from-postgresql.md, against the real schema and functions of Message DB."""

import json
import os
import re
import subprocess
import urllib.parse
import uuid
from pathlib import Path

import launcher

HERE = Path(__file__).resolve().parent
GUIDE = (HERE / "../../docs/guides/from-postgresql.md").read_text()
DATA = {"text": 'a "quote", a \\ and a\nline break in größe', "cents": 12345678901234567890}


def install_message_db():
    """Installs it with its own script, and returns the environment in which psql reaches it."""
    install = [HERE / "../support/install", "node", "message-db", HERE / "message-db"]
    home = Path(subprocess.check_output(install, text=True).strip())
    server = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(os.environ["DATABASE_URL"]).query))
    environment = launcher.clean_environment() | {
        "PGHOST": server["host"],
        "PGUSER": server["user"],
        # The query must not depend on the time zone of its session.
        "PGTZ": "Asia/Tokyo",
        "DATABASE_URL": "message_store",
    }
    script = home / "node_modules/@eventide/message-db/database/install.sh"
    subprocess.run(["bash", script], env=environment, stdout=subprocess.DEVNULL, check=True)
    return environment


class Session:
    """A connection to Message DB."""

    def __init__(self, environment):
        command = ["psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-U", "message_store", "message_store"]
        self.psql = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def query(self, statements):
        """Runs statements that return one row in all, and returns it."""
        print(statements, file=self.psql.stdin, flush=True)
        return self.psql.stdout.readline().strip()

    def write(self, stream, data, metadata=None):
        """Writes a message, and returns the event that it must become."""
        message_id = str(uuid.uuid4())
        values = ", ".join("null" if value is None else f"$j${json.dumps(value)}$j$" for value in (data, metadata))
        revision = int(self.query(f"select write_message('{message_id}', '{stream}', 'Noted', {values});"))
        return {"stream": stream, "revision": revision, "id": message_id, "data": data, "metadata": metadata}


def test_the_guide_moves_a_store_with_concurrent_writers(tmp_path):
    environment = install_message_db()
    slow = Session(environment)
    fast = Session(environment)

    # A message has the time at which its transaction began. So the second one is older than the first.
    slow.query("begin; select 1;")
    written = [fast.write("account-1", DATA, {"by": "ann"}), slow.write("account:command-1", {})]
    slow.query("commit; select 1;")
    written.append(fast.write("account-1", None))
    times = json.loads(fast.query("select jsonb_agg(time at time zone 'UTC' order by global_position) from messages;"))
    assert times[1] < times[0]
    utc_time = """to_char(time, 'YYYY-MM-DD"T"HH24:MI:SS.US"0Z"')"""
    first_time = fast.query(f"select {utc_time} from messages order by global_position limit 1;")
    for session in (slow, fast):
        session.psql.communicate()

    (tmp_path / "export.sql").write_text(re.search(r"## Message DB\n\n```sql\n(.*?)```", GUIDE, re.DOTALL)[1])
    commands = re.search(r"```sh\n(.*?)```", GUIDE, re.DOTALL)[1]

    # Other tests have written to the shared cluster, so it could not keep the timestamps.
    binary = Path(os.environ["SERVER"])
    with launcher.Cluster.create(binary, tmp_path / "cluster", 1, dev=True) as cluster:
        cluster.start()
        environment["ANNALS_URL"] = cluster.url
        environment["PATH"] = f"{binary.parent}:{environment['PATH']}"
        subprocess.run(["bash", "-c", commands], cwd=tmp_path, env=environment, check=True)
        lines = subprocess.check_output([binary, "log", "read", "-o", "json"], env=environment, text=True)

    events = [event for event in map(json.loads, lines.splitlines()) if not event["stream"].startswith("$")]
    assert [{key: event.get(key) for key in written[0]} for event in events] == written
    assert [event["created"] for event in events[:2]] == [first_time, first_time]
