"""DuckDB with its `postgres` extension."""

from decimal import Decimal

import duckdb
import pytest
from shop import COLUMNS, HERE, LARGE_OPEN, ORDERS, TABLES, install, placed


@pytest.fixture
def rows(url):
    """Runs a statement in a DuckDB to which annals-sql is attached as `annals`."""
    files = install("wheels", "sql-tools-duckdb", HERE / "duckdb.txt") / "files"
    (extension,) = files.rglob("postgres_scanner.duckdb_extension")
    settings = {"allow_community_extensions": False, "autoinstall_known_extensions": False}
    with duckdb.connect(config=settings) as connection:
        connection.execute(f"LOAD '{extension}'")
        connection.execute(f"ATTACH '{url}' AS annals (TYPE postgres, READ_ONLY)")
        yield lambda statement: connection.execute(statement).fetchall()


def test_tables_and_columns_are_listed(rows):
    tables = rows("SELECT name FROM (SHOW ALL TABLES) WHERE schema = 'public'")
    assert sorted(name for (name,) in tables) == TABLES
    types = ["VARCHAR", "VARCHAR", "BIGINT", "DOUBLE", "BOOLEAN", "TIMESTAMP WITH TIME ZONE", "VARCHAR", "BIGINT"]
    assert [row[:2] for row in rows("DESCRIBE annals.orders")] == list(zip(COLUMNS, types, strict=True))


def test_events_are_read(rows):
    assert rows("SELECT count(*) FROM annals.events") == [(ORDERS,)]
    columns = "type, revision, data->>'status', tags, bytes"
    assert rows(f"SELECT {columns} FROM annals.events WHERE stream = 'order-3'") == [
        ("OrderPlaced", 0, "open", [], None)
    ]


def test_states_are_read_with_filters(rows):
    assert rows("""
        SELECT partition, status, items, total, paid, epoch(placed) FROM annals.orders
         WHERE status = 'open' AND total > 6 AND NOT paid AND items IN (7, 8) AND placed >= '2025-12-02 00:00:00+00'
    """) == [("order-7", "open", 7, 7.5, False, placed(7).timestamp())]


def test_states_are_joined_with_events(rows):
    assert rows("""
        SELECT stream FROM annals.orders JOIN annals.events ON stream = partition
         WHERE status = 'open' AND total > 6 ORDER BY position
    """) == [(stream,) for stream in LARGE_OPEN]


def test_no_table_is_split_by_ctid(rows):
    assert rows("FROM postgres_query('annals', 'SELECT max(relpages) FROM pg_class')") == [(0,)]


def test_a_query_is_passed_through(rows):
    query = "SELECT status, array_agg(items ORDER BY items) AS items FROM orders WHERE paid GROUP BY 1 ORDER BY 1"
    assert rows(f"FROM postgres_query('annals', '{query}')") == [("closed", [0, 2, 4]), ("open", [1, 3])]


def test_a_numeric_with_a_precision_is_not_rounded(rows):
    query = "SELECT (sum(items) + 12345678901234500.89)::numeric(20, 2) FROM orders"
    assert rows(f"FROM postgres_query('annals', '{query}')") == [(Decimal("12345678901234545.89"),)]


@pytest.mark.parametrize("table", ["events", "streams", "orders"])
def test_a_table_is_copied_to_parquet(rows, tmp_path, table):
    file = tmp_path / "copy.parquet"
    rows(f"COPY annals.{table} TO '{file}'")
    assert rows(f"SELECT count(*) FROM '{file}'") == [(ORDERS,)]
    assert rows(f"SELECT count(*) FROM (FROM annals.{table} EXCEPT FROM '{file}')") == [(0,)]
