"""Compares the catalog with that of a PostgreSQL that has the same tables."""

from pathlib import Path

import psycopg
import pytest
import sqlalchemy
from kurrentdbclient import NewEvent, StreamState
from support import FULL, Deployment


def read_statements(name):
    """Returns the paragraphs of a file by their titles. The first describes the file."""
    paragraphs = Path(__file__).with_name(name).read_text().split("\n\n")[1:]
    return {paragraph.splitlines()[0].removeprefix("-- "): paragraph for paragraph in paragraphs}


STATEMENTS = read_statements("catalog.sql")
BROWSING = read_statements("browsing.sql")

SCRIPT = """
    options({ columns: { status: "text", delay: "bigint" }, indexes: [["status", "delay"]] });
    fromCategory("departure").foreachStream().when({ $any: () => ({}) });"""

EVENT_COLUMNS = """position bigint PRIMARY KEY, stream text NOT NULL, category text, revision bigint NOT NULL,
    type text NOT NULL, id uuid NOT NULL, created timestamptz NOT NULL, correlation_id text, data json, metadata json,
    bytes bytea, created_by text, tags text[] NOT NULL"""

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
        for columns in "stream, revision", "category", "type", "correlation_id", "created", "tags":
            postgres.execute(f"CREATE INDEX ON {table} ({columns})")
    for table in "events", "system_events", "streams", "departures":
        postgres.execute(f"COMMENT ON TABLE {table} IS 'described'")

    # The charts need some events.
    client = single.client()
    for stream in "order-1", "order-2", "Payment-1":
        events = [NewEvent(f"Type{number % 2}", b'{"total": %d.5}' % number) for number in range(3)]
        client.append_to_stream(stream, events=events, current_version=StreamState.NO_STREAM)
        for event in client.get_stream(stream):
            postgres.execute(
                "INSERT INTO events (position, stream, revision, type, id, created, data, tags)"
                " VALUES (%s, %s, %s, %s, %s, %s, %s, '{}')",
                [
                    event.commit_position,
                    stream,
                    event.stream_position,
                    event.type,
                    event.id,
                    event.recorded_at,
                    event.data.decode(),
                ],
            )

    # annals-sql has no estimates of row counts. PostgreSQL would publish its own at some time during the tests.
    postgres.execute("SELECT pg_stat_force_next_flush()")
    postgres.execute("SELECT pg_stat_reset()")
    with single_sql.connect() as connection:
        yield connection


def answer(connection, statement):
    cursor = connection.execute(statement)
    return [(column.name, column.type_code) for column in cursor.description], cursor.fetchall()


@pytest.mark.parametrize("name", STATEMENTS)
def test_answers_are_those_of_postgresql(name, ours, postgres):
    assert answer(ours, STATEMENTS[name]) == answer(postgres, STATEMENTS[name])


@pytest.mark.parametrize("name", BROWSING)
def test_what_describes_the_server_has_rows_and_the_columns_of_postgresql(name, ours, postgres):
    columns, rows = answer(ours, BROWSING[name])
    assert rows
    assert columns == answer(postgres, BROWSING[name])[0]


@pytest.mark.parametrize(
    ("statement", "sqlstate"),
    [
        ("SELECT castcontext FROM pg_cast", "42P01"),
        ("SELECT a.tableoid FROM pg_am a", "42703"),
        ("SELECT (SELECT tableoid FROM pg_tables LIMIT 1) FROM pg_am", "0A000"),
        ("SELECT (SELECT xmin FROM pg_am LIMIT 1) FROM (SELECT 1 xmin) x", "0A000"),
        ("SELECT tableoid FROM pg_am, (SELECT 1 tableoid) x", "0A000"),
        ("SELECT oid AS tableoid FROM pg_am GROUP BY tableoid", "0A000"),
    ],
)
def test_what_the_catalog_lacks_is_an_error(ours, statement, sqlstate):
    with pytest.raises(psycopg.Error) as failure:
        ours.execute(statement)
    assert failure.value.sqlstate == sqlstate


def test_a_parameter_can_be_the_name_of_a_table(ours, postgres):
    for connection in ours, postgres:
        connection.execute("PREPARE declared (regclass) AS SELECT relname FROM pg_class WHERE oid = $1")
        connection.execute("PREPARE inferred AS SELECT $1::regclass, $2::regtype[]")
    for statement in "EXECUTE declared ('public.events')", "EXECUTE inferred ('public.events', '{int4}')":
        assert answer(ours, statement) == answer(postgres, statement)


def inspect(connection):
    """Returns what SQLAlchemy's inspector finds through a connection."""
    parameters = {**connection.info.get_parameters(), "password": connection.info.password}
    engine = sqlalchemy.create_engine("postgresql+psycopg://", connect_args=parameters, poolclass=sqlalchemy.NullPool)
    inspector = sqlalchemy.inspect(engine)
    of_schema = ["table_names", "view_names", "materialized_view_names", "sequence_names", "enums", "domains"]
    of_table = ["columns", "pk_constraint", "foreign_keys", "indexes", "unique_constraints", "check_constraints"]
    found = {"schemas": inspector.get_schema_names(), "exists": inspector.has_table("departures")}
    found |= {what: sorted(getattr(inspector, f"get_{what}")()) for what in of_schema}
    found |= {what: repr(getattr(inspector, f"get_{what}")("departures", "projections")) for what in of_table}
    return found


def test_sqlalchemy_finds_what_it_finds_in_postgresql(ours, postgres):
    assert inspect(ours) == inspect(postgres)


def test_odbc_lists_columns_and_keys_among_many_projections():
    with Deployment(nodes=1, tls=False) as node, node.start_sql() as server, server.connect() as connection:
        for name in ["departures", *(f"other{number}" for number in range(47 if FULL else 7))]:
            node.annals("projection", "create", name, "--file", "-", stdin=SCRIPT)
        columns = connection.execute(STATEMENTS["psqlODBC: SQLColumns"]).fetchall()
        assert [row[2] for row in columns] == ["partition", "status", "delay", "state", "as_of"]
        keys = connection.execute(STATEMENTS["psqlODBC: SQLPrimaryKeys"]).fetchall()
        assert keys == [("partition", 1, "departures_pkey", "public", "departures")]


def test_the_settings_of_metabase_and_dbeaver_are_accepted(single_sql):
    with single_sql.connect() as connection:
        for statement in [
            "SET extra_float_digits = 3",
            "SET application_name = 'DBeaver - Main <annals>'",
            'SET search_path = public,"$user"',
            "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL READ UNCOMMITTED",
            "SET SESSION TIMEZONE TO 'Europe/Berlin'",
            "SET ROLE NONE",
        ]:
            connection.execute(statement)
        assert connection.execute("show timezone;").fetchone() == ("Europe/Berlin",)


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
        ("SELECT relname, length(relname) FROM pg_class GROUP BY length(relname)", "42803"),
        ("SELECT array_agg(DISTINCT relkind ORDER BY relname) FROM pg_class", "42P10"),
        ("SELECT oid FROM pg_class, pg_type", "42702"),
        ("SELECT relname AS a, relkind AS a FROM pg_class ORDER BY a", "42702"),
        ("SELECT has_table_privilege('events', 'usage')", "22023"),
        ("SELECT has_column_privilege('events', 'nothing', 'select')", "42703"),
        ('SELECT 65::"char" FROM pg_am', "0A000"),
        ("SELECT set_config('application_name', NULL, false)", "0A000"),
        ("SELECT set_config('application_name', 'a', false), current_setting('application_name')", "0A000"),
        ("SELECT count(*) FROM (SELECT set_config('application_name', 'a', false)) unused", "0A000"),
        ("SELECT set_config('TimeZone', 'Nowhere', false)", "22023"),
        ("SELECT concat(indkey) FROM pg_index", "0A000"),
        ("SELECT indclass::regtype[] FROM pg_index", "0A000"),
        ("SELECT information_schema._pg_numeric_scale(1700, 655366)", "0A000"),
        ("SELECT indkey::int2[] = conkey FROM pg_index, pg_constraint", "42883"),
        ("SELECT 'events'::regclass = 'events'", "22P02"),
        ("SELECT ' '::char", "0A000"),
        ("SELECT array_position('{a}'::_bpchar, 'a ')", "0A000"),
        ("""SELECT array_position('{"a "}', 'a'::char)""", "0A000"),
        ("""SELECT array_remove('{"a "}', 'a'::char)""", "0A000"),
        ("SELECT array_position(array_append(NULL, 'a'::char), 'a ')", "0A000"),
        ("SELECT array_position(ARRAY['a'::char], 'a ')", "0A000"),
        ("SELECT array_remove(array_agg('a'::char), 'a ')", "0A000"),
        ("SELECT '{a}'::char[] @> ARRAY['a'::varchar]", "0A000"),
        ("SELECT 'a'::char = 'a '::varchar", "0A000"),
        ("SELECT 'a'::char IN ('a '::varchar, 'b')", "0A000"),
        ("SELECT 'a'::char = ANY (ARRAY['a '::varchar])", "0A000"),
        ("SELECT x FROM (SELECT 'a'::char x) a JOIN (SELECT 'a '::varchar x) b USING (x)", "0A000"),
        ("SELECT 1 FROM pg_class AS OF 1", "0A000"),
        ("SELECT to_regtype('varchar(3)')", "0A000"),
        ("SELECT 'nothing'::regclass", "42P01"),
        ("SELECT * FROM pg_catalog.nothing", "42P01"),
        ("SELECT 2147483647 + relnatts FROM pg_class", "22003"),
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
