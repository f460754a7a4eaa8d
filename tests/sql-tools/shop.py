"""The data that every tool reads, and what it must find."""

import datetime
import json
import subprocess
from pathlib import Path

from kurrentdbclient import NewEvent, StreamState
from support import TIMEOUT, wait_until

HERE = Path(__file__).parent
USER = "ann"
PASSWORD = "ann-password"

# A catalog with this many projections once exhausted the memory of a session.
PROJECTIONS = ["orders", *(f"other{number}" for number in range(47))]
TABLES = sorted([*PROJECTIONS, "events", "streams", "system_events"])
COLUMNS = ["partition", "status", "items", "total", "paid", "placed", "state", "as_of"]
ORDERS = 10

# The partitions of the open orders whose total is above 6, in order.
LARGE_OPEN = ["order-7", "order-9"]

SCRIPT = """
    options({
      columns: { status: "text", items: "bigint", total: "double", paid: "boolean", placed: "timestamptz" },
      indexes: [["status", "items"]],
    });
    fromCategory("%s").foreachStream().when({ OrderPlaced: (_, event) => event.body });"""


def placed(number):
    return datetime.datetime(2025, 12, 1 + number, 12, tzinfo=datetime.UTC)


def order(number):
    """Returns the event's data, and the state, of the stream `order-NUMBER`."""
    return {
        "status": "open" if number % 2 else "closed",
        "items": number,
        "total": number + 0.5,
        "paid": number < 5,
        "placed": placed(number).isoformat(),
    }


def fill(cluster):
    """Adds the events, the projections, and an account that is in no group and may read them."""
    client = cluster.client()
    for number in range(ORDERS):
        event = NewEvent("OrderPlaced", json.dumps(order(number)).encode())
        client.append_to_stream(f"order-{number}", events=[event], current_version=StreamState.NO_STREAM)

    cluster.annals("user", "create", USER, "--password-stdin", stdin=PASSWORD)
    for name in PROJECTIONS:
        category = "order" if name == "orders" else name
        cluster.annals("projection", "create", name, "--file", "-", stdin=SCRIPT % category)
        cluster.annals("projection", "grant", name, USER)


def wait_until_projected(server):
    def count():
        return server.rows("SELECT count(*) FROM orders", user=USER, password=PASSWORD)

    wait_until(lambda: count() == [(ORDERS,)], "the projection has all orders")


def output_of(*command, **options):
    """Runs a program, which must succeed, and returns its standard output."""
    result = subprocess.run(command, input="", capture_output=True, text=True, timeout=5 * TIMEOUT, **options)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def install(kind, name, packages):
    """Installs pinned packages into the cache, and returns their directory."""
    command = [HERE.parent / "support" / "install", kind, name, packages]
    return Path(subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip())
