"""Adds a database and a dataset to Superset, runs charts and SQL Lab, and prints the results as JSON.

It runs in Superset's own environment, and calls the HTTP API as the browser does, but within one process.
Its argument is the connection string.
"""

import json
import sys

from flask_appbuilder import Model
from superset.app import create_app

TIME_RANGE = "2025-12-03 : 2025-12-06"
TOTAL = {"expressionType": "SIMPLE", "aggregate": "SUM", "column": {"column_name": "total"}, "label": "total"}


def log_in(app):
    """Creates Superset's own tables and its admin, and returns a client with that account."""
    from superset import db, security_manager

    with app.app_context():
        Model.metadata.create_all(db.engine)
        role = security_manager.add_role("Admin")
        security_manager.add_user("admin", "A", "B", "admin@example.com", role, "admin")

    client = app.test_client()
    client.post("/login/", data={"username": "admin", "password": "admin"})
    return client


def call(path, body=None):
    response = client.open(f"/api/v1/{path}", method="GET" if body is None else "POST", json=body)
    assert response.status_code in (200, 201), f"{path}: {response.text}"
    return response.json


def chart(dataset, **query):
    time_filter = {"col": "placed", "op": "TEMPORAL_RANGE", "val": TIME_RANGE}
    query = {"metrics": [TOTAL], "filters": [time_filter], "row_limit": 100} | query
    response = call("chart/data", {"datasource": {"id": dataset, "type": "table"}, "queries": [query]})
    return response["result"][0]["data"]


def totals_by(dataset, grain, **query):
    axis = {"columnType": "BASE_AXIS", "sqlExpression": "placed", "label": "placed", "timeGrain": grain}
    rows = chart(dataset, columns=[axis, *query.get("series_columns", [])], **query)
    return sorted(row["total"] for row in rows)


def sql_lab(database, statement):
    return call("sqllab/execute/", {"database_id": database, "schema": "public", "sql": statement})["data"]


client = log_in(create_app())
connection = {"database_name": "annals", "sqlalchemy_uri": sys.argv[1]}
call("database/test_connection/", connection)
database = call("database/", connection)["id"]
table = call(f"database/{database}/table_metadata/?name=orders&schema=public")
dataset = call("dataset/", {"database": database, "schema": "public", "table_name": "orders"})["id"]
query = "SELECT created, (data->>'total')::numeric AS total FROM events"
virtual = call("dataset/", {"database": database, "schema": "public", "table_name": "sales", "sql": query})["id"]

grains = ["PT1S", "PT5S", "PT1M", "PT15M", "PT1H", "P1D", "P1W", "P1M", "P3M", "P1Y"]
found = {
    "schemas": sorted(call(f"database/{database}/schemas/")["result"]),
    "tables": sorted(row["value"] for row in call(f"database/{database}/tables/?q=(schema_name:public)")["result"]),
    "columns": [column["name"] for column in table["columns"]],
    "indexes": [index["column_names"] for index in table["indexes"]],
    "grains": {grain: totals_by(dataset, grain) for grain in grains},
    "top series": totals_by(dataset, "P1D", series_columns=["status"], series_limit=1, series_limit_metric=TOTAL),
    "virtual dataset": chart(virtual, filters=[{"col": "created", "op": "TEMPORAL_RANGE", "val": "2020-01-01 : "}]),
    "filter values": sorted(call(f"datasource/table/{dataset}/column/status/values/")["result"]),
    "preview": len(sql_lab(database, table["selectStar"])),
    "point in time": sql_lab(database, "SELECT count(*) AS n FROM events FOR TIMESTAMP AS OF '2020-01-01T00:00:00Z'"),
}
print(json.dumps(found))
