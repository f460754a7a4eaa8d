"""Three nodes with TLS and annals-sql in front of them, shared by all tests."""

import os

import pytest

pytest.register_assert_rewrite("shop", "support")

import shop  # noqa: E402
from support import HOST, Deployment  # noqa: E402


@pytest.fixture(scope="session")
def server():
    with Deployment(nodes=3, tls=True) as cluster, cluster.start_sql() as sql:
        shop.fill(cluster)
        shop.wait_until_projected(sql)
        yield sql


@pytest.fixture(autouse=True)
def no_statement_fails(server):
    """Some tools hide an error, and show less than they would for PostgreSQL."""
    series = 'annals_sql_statements_total{outcome="failed"}'
    before = server.metric(series)
    yield
    assert server.metric(series) == before, "a statement of the tool failed"


@pytest.fixture(scope="session")
def url(server):
    """The connection string of the ordinary account, for libpq."""
    return server.uri(shop.USER, shop.PASSWORD)


@pytest.fixture(scope="session")
def environment(server):
    """The environment of a program, with libpq's variables for the ordinary account."""
    return os.environ | {
        "PGHOST": HOST,
        "PGPORT": str(server.port),
        "PGDATABASE": "annals",
        "PGUSER": shop.USER,
        "PGPASSWORD": shop.PASSWORD,
        "PGSSLMODE": "verify-full",
        "PGSSLROOTCERT": str(server.ca_file),
    }
