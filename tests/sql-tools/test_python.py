"""Drivers, ORMs, data frames and a shell for Python."""

import contextlib
import io
import ssl
import sys
from pathlib import Path

import ibis
import pandas
import peewee
import pg8000.native
import polars
import psycopg2
import psycopg2.extras
import pytest
import sqlalchemy
from pgcli.pgexecute import PGExecute
from playhouse.reflection import generate_models
from shop import COLUMNS, LARGE_OPEN, ORDERS, PASSWORD, TABLES, USER, order, output_of, placed
from sqlalchemy.ext.automap import automap_base
from sqlalchemy.orm import Session
from support import HOST


@pytest.fixture(params=["psycopg", "psycopg2", "pg8000"])
def engine(request, server, url):
    address = url.replace("postgresql:", f"postgresql+{request.param}:")
    options = {}
    if request.param == "pg8000":
        address = address.split("?")[0]
        options["ssl_context"] = ssl.create_default_context(cafile=server.ca_file)
    engine = sqlalchemy.create_engine(address, connect_args=options, pool_pre_ping=True)
    yield engine
    engine.dispose()


def test_sqlalchemy_inspects(engine):
    inspector = sqlalchemy.inspect(engine)
    assert inspector.get_schema_names() == ["information_schema", "projections", "public"]
    assert sorted(inspector.get_table_names()) == TABLES
    assert [column["name"] for column in inspector.get_columns("orders")] == COLUMNS
    assert inspector.get_pk_constraint("orders")["constrained_columns"] == ["partition"]
    assert [index["column_names"] for index in inspector.get_indexes("orders")] == [["status", "items"]]
    assert inspector.get_table_comment("events")["text"]
    assert inspector.has_schema("projections") and inspector.has_index("orders", "orders_status_items_idx")
    assert not inspector.has_sequence("orders") and not inspector.has_type("mood")
    for kind in "view", "materialized_view", "temp_table", "temp_view", "foreign_table", "sequence":
        assert getattr(inspector, f"get_{kind}_names")() == []


def test_sqlalchemy_reflects_and_maps(engine):
    base = automap_base()
    base.prepare(autoload_with=engine)
    assert sorted(base.metadata.tables) == TABLES

    orders = base.classes.orders
    with Session(engine) as session:
        large = sqlalchemy.select(orders.partition).where(orders.status == "open", orders.total > 6)
        assert session.scalars(large.order_by(orders.partition).limit(5)).all() == LARGE_OPEN
        by_json = sqlalchemy.select(orders).where(orders.state["items"].as_integer() == 3)
        assert session.scalars(by_json).one().placed == placed(3)
        assert session.get(orders, "order-2").state == order(2)
        streamed = sqlalchemy.select(base.metadata.tables["events"]).execution_options(yield_per=3)
        assert len(session.execute(streamed).all()) == ORDERS


def test_pandas(engine):
    table = pandas.read_sql_table("orders", engine, schema="projections")
    assert (list(table.columns), table["total"].sum()) == (COLUMNS, 50)
    query = sqlalchemy.text("SELECT partition FROM orders WHERE status = :status AND total > :total ORDER BY 1")
    assert list(pandas.read_sql(query, engine, params={"status": "open", "total": 6.0})["partition"]) == LARGE_OPEN


@pytest.mark.parametrize("protocol", ["binary", "cursor"])
def test_polars_with_connectorx(url, protocol):
    # connectorx knows no stricter mode, but verifies the certificate if it has a CA.
    uri = url.replace("verify-full", "require")
    events = polars.read_database_uri("SELECT * FROM events ORDER BY position", uri, protocol=protocol)
    assert events["tags"].to_list() == [[]] * ORDERS
    orders = polars.read_database_uri(
        "SELECT * FROM orders", uri, protocol=protocol, partition_on="items", partition_num=2
    )
    assert orders.columns == COLUMNS
    assert orders.sort("items")["placed"].to_list() == [placed(number) for number in range(ORDERS)]


def test_ibis(server):
    tls = {"sslmode": "verify-full", "sslrootcert": str(server.ca_file)}
    backend = ibis.postgres.connect(host=HOST, port=server.port, user=USER, password=PASSWORD, database="annals", **tls)
    with contextlib.closing(backend.con):
        assert backend.list_catalogs() == ["annals"]
        assert "projections" in backend.list_databases()
        assert sorted(backend.list_tables()) == TABLES

        orders = backend.table("orders")
        assert list(orders.columns) == COLUMNS
        large = orders.filter(orders.status == "open", orders.total > 6).order_by("partition")
        assert list(large.to_pandas()["partition"]) == LARGE_OPEN
        monthly = orders.group_by(month=orders.placed.truncate("M")).aggregate(mean=orders.total.mean())
        assert list(monthly.to_pandas()["mean"]) == [5]
        assert len(backend.table("events").to_pandas()) == ORDERS


DJANGO_SETTINGS = """
SECRET_KEY = "unused"
INSTALLED_APPS = ["store"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "annals"}}
"""

DJANGO_QUERIES = """
from django.db.models import Count, Sum
from django.db.models.functions import TruncMonth
from store.models import Orders

large = Orders.objects.filter(status__iexact="OPEN", total__gt=6, placed__year=2025).order_by("partition")
print([order.partition for order in large.defer("state").iterator()])
print(Orders.objects.values(month=TruncMonth("placed")).annotate(sum=Sum("total"), count=Count("*"))[0]["sum"])
"""


def test_django(environment, tmp_path):
    def manage(*arguments):
        return output_of(sys.executable, "-m", "django", *arguments, "--settings=site_settings", **options)

    options = {"env": environment, "cwd": tmp_path}
    (tmp_path / "site_settings.py").write_text(DJANGO_SETTINGS)
    (tmp_path / "store").mkdir()
    models = manage("inspectdb")
    assert "Unable to inspect" not in models
    assert models.count("(models.Model)") == len(TABLES)
    assert "partition = models.TextField(primary_key=True)" in models

    (tmp_path / "store" / "models.py").write_text(models)
    assert manage("shell", "--no-imports", "--command", DJANGO_QUERIES).splitlines() == [str(LARGE_OPEN), "50.0"]


def test_peewee(url):
    with peewee.PostgresqlDatabase(url) as database:
        assert database.get_tables() == TABLES
        assert [column.name for column in database.get_columns("orders")] == COLUMNS
        assert database.get_primary_keys("orders") == ["partition"]
        assert database.get_foreign_keys("orders") == []
        assert [index.columns for index in database.get_indexes("orders")] == [["partition"], ["status", "items"]]

        orders = generate_models(database, table_names=["orders"])["orders"]
        large = orders.select().where(orders.status == "open", orders.total > 6).order_by(orders.partition)
        assert [row.partition for row in large] == LARGE_OPEN


def test_pg8000(server):
    tls = ssl.create_default_context(cafile=server.ca_file)
    with pg8000.native.Connection(USER, HOST, "annals", server.port, PASSWORD, ssl_context=tls) as connection:
        large = connection.prepare("SELECT partition FROM orders WHERE status = :status AND total > :total ORDER BY 1")
        assert large.run(status="open", total=6) == [[name] for name in LARGE_OPEN]
        assert connection.run("SELECT state FROM orders WHERE items = ANY(:items)", items=[4]) == [[order(4)]]


def test_psycopg2(url):
    with contextlib.closing(psycopg2.connect(url)) as connection:
        connection.set_session(readonly=True, isolation_level="REPEATABLE READ")
        with connection.cursor("named", cursor_factory=psycopg2.extras.RealDictCursor) as cursor:
            cursor.execute("SELECT * FROM orders WHERE placed = %s AND items IN %s", [placed(3), (3, 4)])
            assert [row["state"] for row in cursor] == [order(3)]
        copied = io.StringIO()
        connection.cursor().copy_to(copied, "orders", columns=["items"])
        assert sorted(map(int, copied.getvalue().split())) == list(range(ORDERS))


def test_pgcli_runs_its_commands(environment, tmp_path):
    commands = [r"\l", r"\dn", r"\dt", r"\d+ orders", r"\di", r"\dv", r"\df", r"\du", r"\dx", r"\dT", r"\dp"]
    options = [f"--command={command}" for command in [*commands, "SELECT sum(total) FROM orders"]]
    program = Path(sys.executable).with_name("pgcli")
    output = output_of(program, *options, env=environment | {"XDG_CONFIG_HOME": str(tmp_path)})
    for expected in "projections", "other46", "btree (status, items)", "50.0":
        assert expected in output


def test_pgcli_finds_its_completions(url):
    executor = PGExecute(dsn=url)
    with contextlib.closing(executor.conn):
        assert executor.databases() == ["annals"]
        assert executor.search_path() == ["pg_catalog", "public"]
        assert "projections" in executor.schemata()
        assert sorted(name for schema, name in executor.tables() if schema == "public") == TABLES
        assert [row[2] for row in executor.table_columns() if row[:2] == ("public", "orders")] == COLUMNS
        for kind in "views", "view_columns", "foreignkeys", "functions", "datatypes":
            list(getattr(executor, kind)())
