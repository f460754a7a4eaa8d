"""Compares the catalog with that of a PostgreSQL that has the same tables."""

from pathlib import Path

import psycopg
import pytest

PARAGRAPHS = Path(__file__).with_name("catalog.sql").read_text().split("\n\n")[1:]
STATEMENTS = {paragraph.splitlines()[0].removeprefix("-- "): paragraph for paragraph in PARAGRAPHS}

SCRIPT = """
    options({ columns: { status: "text", delay: "bigint" }, indexes: [["status", "delay"]] });
    fromCategory("departure").foreachStream().when({ $any: () => ({}) });"""

EVENT_COLUMNS = """position bigint PRIMARY KEY, stream text NOT NULL, category text, revision bigint NOT NULL,
    type text NOT NULL, id uuid NOT NULL, created timestamptz NOT NULL, correlation_id text, data json, metadata json,
    bytes bytea"""

STATE_COLUMNS = "partition text PRIMARY KEY, status text, delay bigint, state json NOT NULL, as_of bigint NOT NULL"

TABLES = f"""
    CREATE SCHEMA projections;
    CREATE TABLE events ({EVENT_COLUMNS});
    CREATE TABLE system_events ({EVENT_COLUMNS});
    CREATE TABLE streams (stream text PRIMARY KEY, category text, events bigint NOT NULL,
        last_revision bigint NOT NULL, last_position bigint NOT NULL, last_created timestamptz NOT NULL);
    CREATE TABLE departures ({STATE_COLUMNS});
    CREATE TABLE projections.departures ({STATE_COLUMNS});
    CREATE INDEX ON departures (status, delay);
    CREATE INDEX ON projections.departures (status, delay);
    """


@pytest.fixture(scope="module")
def ours(single, single_sql, postgres):
    single.annals("projection", "create", "departures", "--file", "-", stdin=SCRIPT)
    postgres.execute(TABLES)
    for table in "events", "system_events":
        for columns in "stream, revision", "category", "type", "correlation_id", "created":
            postgres.execute(f"CREATE INDEX ON {table} ({columns})")
    for table in "events", "system_events", "streams", "departures":
        postgres.execute(f"COMMENT ON TABLE {table} IS 'described'")
    with single_sql.connect() as connection:
        yield connection


def answer(connection, statement):
    cursor = connection.execute(statement)
    return [column.name for column in cursor.description], cursor.fetchall()


@pytest.mark.parametrize("name", STATEMENTS)
def test_answers_are_those_of_postgresql(name, ours, postgres):
    assert answer(ours, STATEMENTS[name]) == answer(postgres, STATEMENTS[name])


def test_every_table_can_be_read_and_has_the_columns_of_postgresql(ours, postgres):
    listed = "SELECT table_schema, table_name FROM information_schema.tables WHERE table_type = 'VIEW'"
    tables = ours.execute(listed).fetchall()
    assert ("pg_catalog", "pg_class") in tables
    for schema, name in tables:
        columns, _ = answer(ours, f"SELECT * FROM {schema}.{name}")
        expected, _ = answer(postgres, f"SELECT * FROM {schema}.{name} LIMIT 0")
        # Only the first of the statistics are there.
        assert columns == (expected[: len(columns)] if name == "pg_stat_user_tables" else expected), name


@pytest.mark.parametrize(
    ("statement", "sqlstate"),
    [
        ("SELECT (SELECT relname FROM pg_class)", "21000"),
        ("SELECT relname, count(*) FROM pg_class", "42803"),
        ("SELECT oid FROM pg_class, pg_type", "42702"),
        ("SELECT 'nothing'::regclass", "42P01"),
        ("SELECT * FROM pg_catalog.nothing", "42P01"),
        ("SELECT 2147483647 + relnatts FROM pg_class", "22003"),
        ("SELECT 1 FROM pg_class, events", "0A000"),
        ("SELECT 1 FROM pg_class FULL JOIN pg_type ON true", "0A000"),
        ("SELECT DISTINCT ON (relkind) relname FROM pg_class", "0A000"),
        ("SELECT rank() OVER () FROM pg_class", "0A000"),
        ("SELECT pg_read_file('/etc/passwd')", "42883"),
        ("SELECT * INTO copied FROM pg_class", "25006"),
    ],
)
def test_what_is_invalid_or_not_implemented_is_rejected(statement, sqlstate, ours):
    with pytest.raises(psycopg.Error) as raised:
        ours.execute(statement)
    assert raised.value.sqlstate == sqlstate


def test_the_catalog_lists_only_what_the_caller_may_read(cluster, sql, departures):
    cluster.annals("user", "create", "browser", "--password-stdin", stdin="browser-password")
    listed = "SELECT count(*) FROM pg_class WHERE relname LIKE 'departures%'"
    with sql.connect("browser", "browser-password") as connection:
        assert connection.execute(listed).fetchone() == (0,)
        cluster.annals("projection", "grant", "departures", "browser")
        # A statement about events waits until the node has applied the grant.
        connection.execute("SELECT 1 FROM events LIMIT 1")
        assert connection.execute(listed).fetchone() == (6,)
