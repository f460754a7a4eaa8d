"""Fixtures. Each starts its processes when a test first needs them."""

import json
import os
import signal
import uuid

import psycopg
import pytest
from kurrentdbclient import NewEvent, StreamState

pytest.register_assert_rewrite("support")

from support import FULL, Deployment  # noqa: E402


def pytest_configure(config):
    # A shell ignores SIGINT in its background jobs. The clients that tests interrupt would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    config.addinivalue_line("markers", "long: runs only with --full")


def pytest_collection_modifyitems(items):
    if not FULL:
        for item in items:
            if item.get_closest_marker("long"):
                item.add_marker(pytest.mark.skip(reason="runs only with --full"))


@pytest.fixture(scope="session")
def cluster():
    """Three nodes with TLS and accounts, shared by all tests. Restart a node that you kill."""
    with Deployment(nodes=3, tls=True) as deployment:
        yield deployment


@pytest.fixture(scope="session")
def sql(cluster):
    """annals-sql with TLS in front of `cluster`."""
    with cluster.start_sql() as server:
        yield server


@pytest.fixture(scope="session")
def departures(cluster):
    """Adds 1,000 events of the category `departure` to `cluster`, and a projection `departures`.

    The stream `departure-N`, for N from 0 to 9, ends with a delay of N * 100 + 99 minutes.
    """
    client = cluster.client()
    for flight in range(10):
        delays = range(flight * 100, flight * 100 + 100)
        events = [NewEvent("DepartureDelayed", json.dumps({"delay": delay}).encode()) for delay in delays]
        client.append_to_stream(f"departure-{flight}", events=events, current_version=StreamState.NO_STREAM)
    script = """
        options({ columns: { status: "text", delay: "bigint" }, indexes: [["status", "delay"]] });
        fromCategory("departure").foreachStream().when({
          DepartureDelayed: (_, event) => ({ status: "Delayed", delay: event.body.delay }),
        });"""
    cluster.annals("projection", "create", "departures", "--file", "-", stdin=script)


@pytest.fixture(scope="module")
def single():
    """One empty node without TLS or accounts, for one test file."""
    with Deployment(nodes=1, tls=False) as deployment:
        yield deployment


@pytest.fixture(scope="module")
def single_sql(single):
    """annals-sql without TLS in front of `single`."""
    with single.start_sql() as server:
        yield server


@pytest.fixture(scope="module")
def postgres():
    """An autocommit connection to an empty database of a real PostgreSQL, in collation C and UTC."""
    url = os.environ["DATABASE_URL"]
    name = f"test_{uuid.uuid4().hex}"
    with psycopg.connect(url, autocommit=True) as maintenance:
        maintenance.execute(f"CREATE DATABASE {name}")
    with psycopg.connect(url, dbname=name, autocommit=True, options="-c TimeZone=UTC -c jit=off") as connection:
        yield connection
