"""PostgreSQL's own clients, each with TLS and a password."""

import asyncio
import datetime
import json
import os
import signal
import subprocess
import uuid
from pathlib import Path

import adbc_driver_postgresql.dbapi
import asyncpg
import pandas
import psycopg
import pytest
import sqlalchemy
from support import ADMIN_PASSWORD, FULL, HOST, TIMEOUT, wait_until, wait_until_computing

pytestmark = pytest.mark.usefixtures("departures")

JDBC_VERSION = "42.7.15"
LONGEST = "SELECT partition, delay FROM departures WHERE status = 'Delayed' ORDER BY delay DESC LIMIT 2"
LONGEST_ROWS = [("departure-9", 999), ("departure-8", 899)]
COLUMNS = ["partition", "status", "delay", "state", "as_of"]


def test_psql_lists_and_describes(sql):
    assert "public|departures|table|annals\n" in sql.psql(r"\dt")
    assert sql.psql(r"\l").startswith("annals|annals|UTF8|C|C|")
    assert sql.psql(r"\dn") == "projections|annals\npublic|annals\n"

    events = sql.psql(r"\d events", flags=["--no-align"])
    for line in ["position|bigint||not null|", "id|uuid|", "created|timestamp with time zone|", "data|json|||"]:
        assert f"\n{line}" in events
    described = sql.psql(r"\d+ departures", flags=[])
    assert '"departures_pkey" PRIMARY KEY, btree (partition)' in described
    assert '"departures_status_delay_idx" btree (status, delay)' in described

    # These must not fail.
    sql.psql(r"\dt+", r"\di+", r"\d departures_pkey", r"\l+", r"\dn+", r"\du", r"\df+", r"\dx", r"\dp", r"\d")


def test_psql_copies_to_a_file(sql, tmp_path):
    sql.psql(rf"\copy ({LONGEST}) TO '{tmp_path}/a' CSV HEADER", rf"\copy departures (delay) TO '{tmp_path}/b'")
    assert (tmp_path / "a").read_text() == "partition,delay\ndeparture-9,999\ndeparture-8,899\n"
    assert sorted(map(int, (tmp_path / "b").read_text().split())) == list(range(99, 1000, 100))


def test_psql_cancels_with_ctrl_c(sql):
    endless = "SELECT sum(n) FROM generate_series(1, 1e15::int8) AS n"
    command = ["psql", "-X", "-At", "-c", "SELECT pg_backend_pid()", "-c", endless, sql.uri()]

    def is_cancelled_in_time():
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as psql:
            # A signal before the statement has started would end psql for another reason.
            wait_until_computing(int(psql.stdout.readline()))
            psql.send_signal(signal.SIGINT)
            _, errors = psql.communicate(timeout=TIMEOUT)
        # After a second the listener kills the session instead, which happens on a busy machine.
        if "FATAL:  terminating connection because its statement could not be cancelled" in errors:
            return False
        assert "ERROR:  canceling statement due to user request" in errors
        return True

    wait_until(is_cancelled_in_time, "a statement is cancelled within a second")


@pytest.mark.parametrize("binary", [False, True])
def test_psycopg(sql, cluster, binary):
    stored = cluster.client().get_stream("departure-3")[5]
    with sql.connect(autocommit=False) as connection:
        statement = "SELECT id, created, data, bytes FROM events WHERE stream = %s AND revision = %s"
        for _ in range(7):  # psycopg prepares a statement after five uses
            id, created, data, raw = connection.execute(statement, ["departure-3", 5], binary=binary).fetchone()
            assert (id, data, raw) == (stored.id, {"delay": 305}, None)
            assert abs(created - stored.recorded_at) <= datetime.timedelta(microseconds=1)

        statement = "SELECT count(*) FROM events WHERE stream = ANY(%s) AND revision = ANY(%s)"
        assert connection.execute(statement, [["departure-1", "departure-2"], [0, 1, 500]]).fetchone() == (4,)

        with connection.cursor("named", binary=binary) as cursor:
            cursor.execute(
                "SELECT (data->>'delay')::int FROM events WHERE category = %s ORDER BY position", ["departure"]
            )
            assert cursor.fetchmany(2) == [(0,), (1,)]
            assert [delay for (delay,) in cursor] == list(range(2, 1000))


def test_asyncpg(sql):
    async def run():
        async with asyncpg.create_pool(sql.uri(), min_size=1, max_size=1) as pool:
            assert [tuple(row) for row in await pool.fetch(LONGEST)] == LONGEST_ROWS
            # An array of bigint makes the driver look its type up in the catalog.
            statement = "SELECT id, data FROM events WHERE stream = $1 AND revision = ANY($2) AND created < $3"
            (row,) = await pool.fetch(statement, "departure-1", [3, 999], datetime.datetime.now(datetime.UTC))
            assert isinstance(row["id"], uuid.UUID) and json.loads(row["data"]) == {"delay": 103}

            async with pool.acquire() as connection, connection.transaction(isolation="repeatable_read"):
                cursor = connection.cursor(
                    "SELECT revision FROM events WHERE stream = 'departure-1' ORDER BY 1", prefetch=7
                )
                assert [row[0] async for row in cursor] == list(range(100))

    asyncio.run(run())


def test_pandas_and_sqlalchemy(sql):
    engine = sqlalchemy.create_engine(
        sql.uri().replace("postgresql:", "postgresql+psycopg:"), poolclass=sqlalchemy.NullPool
    )
    assert list(pandas.read_sql(LONGEST, engine).itertuples(index=False, name=None)) == LONGEST_ROWS
    table = pandas.read_sql("departures", engine)
    assert (list(table.columns), table["delay"].sum()) == (COLUMNS, 5490)

    inspector = sqlalchemy.inspect(engine)
    assert {"events", "departures"} <= set(inspector.get_table_names())
    assert inspector.get_pk_constraint("departures")["constrained_columns"] == ["partition"]
    assert [index["column_names"] for index in inspector.get_indexes("departures")] == [["status", "delay"]]


def test_adbc(sql):
    with adbc_driver_postgresql.dbapi.connect(sql.uri()) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT revision, created, data FROM events WHERE category = 'departure' ORDER BY position")
        table = cursor.fetch_arrow_table()
        assert table["revision"].to_pylist() == list(range(100)) * 10
        assert str(table.schema.field("created").type) == "timestamp[us, tz=UTC]"
        assert json.loads(table["data"][999].as_py()) == {"delay": 999}

        cursor.execute("SELECT delay FROM departures WHERE partition = $1", ["departure-2"])
        assert cursor.fetchall() == [(299,)]
        assert connection.adbc_get_table_schema("departures").names == COLUMNS


def jdbc_driver():
    cache = (
        os.environ.get("ANNALS_CACHE") or Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "annals"
    )
    jar = Path(cache) / "sql-jdbc" / f"postgresql-{JDBC_VERSION}.jar"
    if not jar.exists():
        artifact = f"-Dartifact=org.postgresql:postgresql:{JDBC_VERSION}"
        subprocess.run(["mvn", "-q", "-B", "dependency:copy", artifact, f"-DoutputDirectory={jar.parent}"], check=True)
    return jar


def test_jdbc(cluster):
    # A million rows have 300 MB, which fits into the memory of neither side.
    rows = 1_000_000 if FULL else 20_000
    with cluster.start_sql("--session-memory-max", "128MiB") as server:
        url = f"jdbc:postgresql://{server.address}/annals?user=admin&password={ADMIN_PASSWORD}"
        url += f"&sslmode=verify-full&sslrootcert={server.ca_file}"
        command = [
            "java",
            "-Xmx64m",
            "-XX:TieredStopAtLevel=1",
            "-cp",
            jdbc_driver(),
            Path(__file__).with_name("Jdbc.java"),
        ]
        result = subprocess.run([*command, url, str(rows)], capture_output=True, text=True, timeout=5 * TIMEOUT)
    assert result.returncode == 0, result.stderr
    assert result.stdout.splitlines() == [
        "schemas: [information_schema, pg_catalog, projections, public]",
        "tables: [projections, public]",
        "columns: [partition text, status text, delay int8, state json, as_of int8]",
        "key: [partition 1]",
        "indexes: [departures_pkey partition, departures_status_delay_idx status, departures_status_delay_idx delay]",
        "foreign keys: []",
        "catalogs: [annals]",
        "keywords: true",
        f"delays: {list(range(7, 1000, 100))}",
        f"sum: {rows * (rows + 1) // 2}",
    ]


def test_postgres_fdw(sql, postgres):
    postgres.execute(f"""
        CREATE EXTENSION postgres_fdw;
        CREATE SERVER annals FOREIGN DATA WRAPPER postgres_fdw
          OPTIONS (host '{HOST}', port '{sql.port}', dbname 'annals', sslmode 'require');
        CREATE USER MAPPING FOR CURRENT_USER SERVER annals OPTIONS (user 'admin', password '{ADMIN_PASSWORD}');
        IMPORT FOREIGN SCHEMA public LIMIT TO (events, departures) FROM SERVER annals INTO public;
        CREATE TABLE gates AS SELECT 'departure-4' AS stream, 'B7' AS gate""")
    try:
        assert postgres.execute(LONGEST).fetchall() == LONGEST_ROWS
        assert postgres.execute("SELECT count(*) FROM events WHERE category = 'departure'").fetchall() == [(1000,)]
        joined = """SELECT gate, sum((data->>'delay')::int) FROM events JOIN gates USING (stream)
            WHERE type IN ('DepartureDelayed', 'Other') AND stream LIKE 'departure-%' GROUP BY gate"""
        assert postgres.execute(joined).fetchall() == [("B7", sum(range(400, 500)))]
        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
            postgres.execute("DELETE FROM events")
    finally:
        postgres.execute("SELECT postgres_fdw_disconnect_all()")
