"""The statements with which DuckDB's `postgres` extension reads a table.

The extension itself does not run: DuckDB downloads it from its own server, and neither Debian nor
conda-forge has a package of it. tests/sql/catalog.sql has its statements about the catalog.
"""

import psycopg
import pytest
from shop import ORDERS, placed

STATE = '"partition", "status", "items", "total", "paid", "placed", "state"::VARCHAR, "as_of"'


@pytest.fixture
def scan(url):
    with psycopg.connect(url, autocommit=True) as connection:

        def rows(query, *types):
            with connection.cursor().copy(f'COPY ({query}) TO STDOUT (FORMAT "binary");') as copy:
                copy.set_types(types)
                return list(copy.rows())

        connection.execute("BEGIN TRANSACTION ISOLATION LEVEL REPEATABLE READ READ ONLY")
        yield rows
        connection.execute("COMMIT")


def test_no_table_is_split_by_ctid(scan):
    assert scan("SELECT max(relpages) FROM pg_class", "int4") == [(0,)]


def test_a_table_is_read_with_filters(scan):
    filters = """"status" = 'open' COLLATE "C" AND ("total" > '6.0' AND "total" IS NOT NULL) AND "paid" = 'false'
        AND "items" IN ('7', '8') AND "placed" >= '2025-12-02 00:00:00+00'"""
    types = "text", "text", "int8", "float8", "bool", "timestamptz", "varchar", "int8"
    (row,) = scan(f'SELECT {STATE} FROM "public"."orders" WHERE {filters} LIMIT 5', *types)
    assert row[:6] == ("order-7", "open", 7, 7.5, False, placed(7))


def test_rows_are_counted_without_columns(scan):
    assert scan('SELECT NULL FROM "public"."events" ', "text") == [(None,)] * ORDERS


def test_a_query_is_passed_through(scan):
    query = 'SELECT "tags", "bytes" FROM (SELECT * FROM events LIMIT 1) AS __unnamed_subquery '
    assert scan(query, "text[]", "bytea") == [([], None)]
