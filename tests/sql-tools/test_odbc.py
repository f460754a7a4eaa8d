"""psqlODBC, the driver behind Excel and Power BI, through pyodbc."""

import contextlib
import datetime
import decimal

import pytest
from shop import COLUMNS, LARGE_OPEN, ORDERS, PASSWORD, TABLES, USER
from support import HOST

MODES = {"default": "", "cursors": "UseDeclareFetch=1;Fetch=3", "literals": "UseServerSidePrepare=0"}


@pytest.fixture(params=MODES)
def cursor(request, server):
    # The module needs unixODBC, which tests/collect does not install.
    import pyodbc

    address = f"Driver={{PostgreSQL Unicode}};Server={HOST};Port={server.port};Database=annals"
    login = f"Uid={USER};Pwd={PASSWORD};SSLmode=verify-full;pqopt={{sslrootcert={server.ca_file}}}"
    with contextlib.closing(pyodbc.connect(f"{address};{login};BoolsAsChar=0;{MODES[request.param]}")) as connection:
        yield connection.cursor()


def test_tables_and_columns(cursor):
    assert {"public", "projections"} <= {row.table_schem for row in cursor.tables("", "", "%")}
    assert sorted(row.table_name for row in cursor.tables(schema="public", tableType="TABLE")) == TABLES

    columns = cursor.columns("orders", schema="public").fetchall()
    assert [row.column_name for row in columns] == COLUMNS
    assert [row.type_name for row in columns[1:6]] == ["text", "int8", "float8", "bool", "timestamptz"]
    assert {row.table_name for row in cursor.columns(schema="public")} >= set(TABLES)


def test_keys_and_statistics(cursor):
    assert [row.column_name for row in cursor.primaryKeys("orders", schema="public")] == ["partition"]
    assert cursor.foreignKeys(table="orders", schema="public").fetchall() == []
    assert cursor.foreignKeys(foreignTable="orders", foreignSchema="public").fetchall() == []
    assert [(row.index_name, row.column_name) for row in cursor.statistics("orders", schema="public")] == [
        ("orders_pkey", "partition"),
        ("orders_status_items_idx", "status"),
        ("orders_status_items_idx", "items"),
    ]
    assert cursor.rowIdColumns("orders", schema="public").fetchall() == []
    assert cursor.procedures(schema="public").fetchall() == []
    assert cursor.procedureColumns(schema="public").fetchall() == []
    assert cursor.getTypeInfo().fetchall()


def test_queries(cursor):
    for total in 6, 6.0, decimal.Decimal("6.25"):
        cursor.execute("SELECT partition FROM orders WHERE status = ? AND total > ? ORDER BY 1", "open", total)
        assert [row.partition for row in cursor] == LARGE_OPEN

    since = datetime.datetime(2025, 12, 4)
    assert cursor.execute("SELECT count(*) FROM orders WHERE placed > ? AND paid = ?", since, True).fetchval() == 2
    escaped = "SELECT {fn UCASE(status)} FROM orders WHERE placed < {ts '2025-12-02 00:00:00'}"
    assert cursor.execute(escaped).fetchval() == "CLOSED"
    for table in "orders", "events", "streams":
        assert len(cursor.execute(f'SELECT * FROM "annals"."public"."{table}"').fetchall()) == ORDERS
    cursor.commit()
