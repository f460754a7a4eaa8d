"""Sends the same messages to annals-sql and to PostgreSQL, and compares the responses byte for byte.

Of errors and warnings, only the SQLSTATE is compared.
"""

import datetime
import decimal
import struct
import uuid

import psycopg
import pytest
import wire
from wire import BINARY, SYNC, bind, close, describe, execute, parse, query

FIVE = "SELECT * FROM (VALUES (1), (2), (3), (4), (5)) AS t (n) ORDER BY n"

TYPES = r"""SELECT true AS a, 1::int2 AS b, -2 AS c, 9007199254740993 AS d, 0.1::float8 AS e, 1e300::float8 AS f,
    -12345.678900 AS g, 0.00001 AS h, 100000000.0 AS i, 0.0 AS j, 'é"\ ' AS k, '\x00ff'::bytea AS l,
    '1999-12-31'::date AS m, '10:15:00.5'::time AS n, '2026-01-31 10:15:00.25'::timestamp AS o,
    '2026-07-31T10:15:00.000001Z'::timestamptz AS p, '1 year 2 days -00:00:03.5'::interval AS q,
    '{"b": 1,  "a": [1.50]}'::json AS r, '{"b": 1,  "a": [1.50]}'::jsonb AS s,
    '6ba7b810-9dad-11d1-80b4-00c04fd430c8'::uuid AS t, ARRAY[1, NULL] AS u, ARRAY['a b', '', 'NULL'] AS v,
    '{}'::int8[] AS w, ARRAY[1.5, 20000] AS x, NULL::int AS y, NULL AS z"""

ODD_TEXT = r"""SELECT * FROM (VALUES (1, ''), (2, NULL), (3, E'a\tb\nc\r\\,"|;'''), (4, '\.'), (5, '\N'), (6, 'x'))
    AS t (n, "a,b") ORDER BY n"""

# Each item is one Query message, or messages that end with one Sync.
SCRIPTS = {
    "types as text": [TYPES, "SET TIME ZONE 'America/New_York'", TYPES],
    "an interval as the time zone": [
        f"SET TIME ZONE INTERVAL '{offset}' HOUR TO MINUTE; SELECT '2026-01-31 10:00Z'::timestamptz"
        for offset in ("+00:00", "+05:30", "-00:30", "-08:00")
    ],
    "types in binary": [parse(TYPES) + bind(results=[BINARY]) + describe("P") + execute() + SYNC],
    "empty statements": ["", " ; -- nothing", parse("") + bind() + describe("P") + execute() + SYNC],
    "several statements": ["SELECT 1; SELECT ';' AS a;; SELECT 3", "SELECT 1; SELEC 2", "SELECT 1; FETCH c; SELECT 3"],
    "transactions": [
        "COMMIT",
        "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY; SHOW transaction_isolation; BEGIN",
        "SELECT nothing",
        "SELECT 1",
        "COMMIT",
        "SHOW TRANSACTION ISOLATION LEVEL",
        "START TRANSACTION; SELECT 1; SET TRANSACTION ISOLATION LEVEL SERIALIZABLE",
        "ABORT",
        "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE",
        "BEGIN; SHOW transaction_isolation; END",
    ],
    "savepoints": [
        "SAVEPOINT a",
        "BEGIN; SET application_name = one; SAVEPOINT a; SET application_name = two; DECLARE c CURSOR FOR SELECT 1",
        "SELECT nothing",
        "ROLLBACK TO b",
        "ROLLBACK TO SAVEPOINT a; SHOW application_name",
        "FETCH c",
        "ROLLBACK TO a; RELEASE a; COMMIT; SHOW application_name",
    ],
    "variables": [
        "SHOW application_name; SET application_name TO 'Other'; SHOW application_name",
        "BEGIN; SET LOCAL timezone = 'Asia/Tokyo'; SHOW TimeZone; COMMIT; SHOW timezone",
        "BEGIN; SET application_name = lost; ROLLBACK; SHOW application_name",
        "SET application_name = lost; SELECT nothing",
        "SELECT set_config('application_name', 'local', true); SHOW application_name",
        "SELECT current_setting('application_name')",
        "RESET application_name; SHOW application_name",
        "SET statement_timeout = 30000; SHOW statement_timeout",
        "SET search_path = \"$user\", 'My schema', public; SHOW search_path",
        "RESET ALL; SHOW search_path",
        "SET nothing = 1",
        "SHOW nothing",
        "SET server_version = 1",
        "SET timezone = 'Nowhere'",
    ],
    "cursors": [
        f"DECLARE c CURSOR FOR {FIVE}",
        f"BEGIN; DECLARE c NO SCROLL CURSOR FOR {FIVE}; FETCH c; MOVE 1 IN c; FETCH FORWARD 2 FROM c",
        "FETCH ALL c; FETCH NEXT c; CLOSE c",
        f"DECLARE b BINARY CURSOR FOR {FIVE}; FETCH 1 b",
        f"DECLARE h NO SCROLL CURSOR WITH HOLD FOR {FIVE}; FETCH h; COMMIT",
        "FETCH b",
        parse("FETCH 3 h") + bind() + describe("P") + execute(rows=2) + execute(rows=2) + SYNC,
        "DECLARE h CURSOR WITH HOLD FOR SELECT 1",
        "FETCH BACKWARD 1 h",
        "DISCARD ALL",
        "FETCH h",
    ],
    "prepare": [
        "PREPARE p (int, text) AS SELECT $1 + 1 AS a, $2 AS b; EXECUTE p (-5, 'x'); EXECUTE p (NULL, NULL)",
        "EXECUTE p (1)",
        "PREPARE p AS SELECT 1",
        describe("S", "p") + SYNC,
        "DEALLOCATE p; EXECUTE p",
    ],
    "portals with row limits": [
        "BEGIN",
        parse(FIVE, "s") + bind(portal="a", statement="s") + bind(portal="b", statement="s") + SYNC,
        execute("a", 2) + execute("b", 5) + execute("a", 2) + SYNC,
        execute("a", 2) + execute("b", 5) + execute("a") + close("P", "a") + execute("a") + SYNC,
        "ROLLBACK",
        bind(statement="s") + execute(rows=1) + SYNC,
        execute() + SYNC,
    ],
    "errors skip to the next Sync": [
        parse("SELEC") + bind() + execute() + SYNC,
        parse("SELECT 1; SELECT 2") + SYNC,
        parse("SELECT $1::int AS n") + describe("S") + bind() + execute() + SYNC,
        bind(statement="missing") + SYNC,
        parse("SELECT 1", "s") + parse("SELECT 2", "s") + SYNC,
        close("S", "s") + close("S", "s") + describe("S", "s") + SYNC,
        parse("SELECT $1::text") + bind(b"\xff") + SYNC,
        query(b"SELECT '\xc3'"),
    ],
    "declared and mixed parameters": [
        parse("SELECT $1 + 1 AS a, $2::text AS b", types=[20, 1043, 16])
        + describe("S")
        + bind(struct.pack("!q", 41), b"x", None, formats=[1, 0, 0], results=[0, 1])
        + describe("P")
        + execute()
        + SYNC
    ],
    "copy": [
        f"COPY ({ODD_TEXT}) TO STDOUT {options}"
        for options in [
            "",
            "(DELIMITER '|', NULL 'nil', HEADER)",
            "WITH CSV HEADER",
            "(FORMAT csv, NULL 'x', DELIMITER ';', QUOTE '''', ESCAPE '\\')",
            "(FORMAT csv, FORCE_QUOTE *, HEADER true)",
            "BINARY",
            '(FORMAT "binary")',
            """("format" 'csv', HEADER "On", NULL "Nil", ENCODING unicode, FREEZE 0)""",
            "WITH NULL AS $$-$$",
            "USING DELIMITERS '|'",
            '(FORMAT "CSV")',
            "(NULL)",
            "(HEADER '1')",
            "(FORMAT xml)",
            "(FORMAT csv, FORMAT csv)",
        ]
    ]
    + [
        r"COPY (SELECT '\.') TO STDOUT CSV",
        f"COPY ({TYPES}) TO STDOUT (FORMAT binary)",
        "COPY (SELECT 1 WHERE false) TO STDOUT (FORMAT binary)",
        parse(f"COPY ({FIVE}) TO STDOUT") + bind() + describe("P") + execute() + SYNC,
    ],
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_responses_are_those_of_postgresql(name, single_sql, postgres):
    oracle_socket = f"{postgres.info.host}/.s.PGSQL.{postgres.info.port}"
    with wire.Connection(single_sql.port) as ours, wire.Connection(oracle_socket) as oracle:
        for connection in ours, oracle:
            options = r"-c application_name=a\ b --TimeZone=UTC"
            assert connection.log_in("app", database=postgres.info.dbname, options=options) is None
        for step in SCRIPTS[name]:
            for connection in ours, oracle:
                connection.send(query(step) if isinstance(step, str) else step)
            assert ours.until_ready() == oracle.until_ready(), step


PARAMETERS = [
    True,
    -7,
    2**31 - 1,
    2**62,
    0.1,
    decimal.Decimal("-12345.00670"),
    decimal.Decimal("1E+8"),
    "é'\\",
    b"\0\xff",
    uuid.UUID(int=2**127 + 1),
    datetime.date(1969, 12, 31),
    datetime.time(23, 59, 59, 999999),
    datetime.datetime(2026, 1, 31, 10, 15),
    datetime.datetime(2026, 1, 31, 10, 15, 0, 1, datetime.timezone(datetime.timedelta(hours=2))),
    datetime.timedelta(days=-1, microseconds=1),
    [1, None, 70000],
    [uuid.UUID(int=1)],
]


@pytest.mark.parametrize("placeholder", ["%t", "%b"])
def test_parameters_come_back_unchanged(placeholder, single_sql):
    with single_sql.connect() as connection:
        for value in PARAMETERS:
            for binary in False, True:
                assert connection.execute(f"SELECT {placeholder}", [value], binary=binary).fetchone() == (value,)


def test_a_newer_client_falls_back_to_version_3_0(single_sql):
    with wire.Connection(single_sql.port) as connection:
        connection.send(wire.startup((3 << 16) + 2, user="app", **{"_pq_.new": "1"}))
        messages = connection.until_ready()
    assert messages[0] == ("v", struct.pack("!ii", 3 << 16, 1) + b"_pq_.new\0")
    assert messages[-1] == ("Z", b"I")


@pytest.mark.parametrize(
    "assignment",
    [
        "DateStyle = German",
        "IntervalStyle = iso_8601",
        "bytea_output = escape",
        "client_encoding = LATIN1",
        "extra_float_digits = 0",
        "standard_conforming_strings = off",
        "search_path = projections, public",
        "ROLE admin",
    ],
)
def test_a_setting_that_is_not_implemented_is_rejected(assignment, single_sql):
    with pytest.raises(psycopg.errors.InvalidParameterValue):
        single_sql.rows(f"SET {assignment}")


def test_a_cursor_that_has_failed_cannot_be_continued(single_sql):
    with single_sql.connect() as connection:
        connection.execute("DECLARE c CURSOR WITH HOLD FOR SELECT 1 / (50000 - n) FROM generate_series(1, 60000) AS n")
        with pytest.raises(psycopg.errors.DivisionByZero):
            connection.execute("FETCH ALL c")
        with pytest.raises(psycopg.errors.InvalidCursorName):
            connection.execute("FETCH ALL c")
