"""Redacted events in tables, and in cursors that were open before the erasure."""

import pytest


def append(site, stream, count):
    for _ in range(count):
        site.annals("stream", "append", stream, "--type", "T", "--data", '{"name": "Ada"}')


def redact(site, event):
    """Returns once the report is `done`."""
    site.annals("event", "redact", event, "--reason", "a test", "--yes", "--wait")


@pytest.mark.parametrize("pushdown", ["on", "off"])
def test_every_table_omits_redacted_events(single, single_sql, pushdown):
    stream = f"omitted-{pushdown}"
    append(single, stream, 4)
    with single_sql.connect() as db:
        db.execute(f"SET annals.pushdown = {pushdown}")
        [(before,)] = db.execute("SELECT annals_position()")
        redact(single, f"{stream}@0")
        redact(single, f"{stream}@3")
        where = f"WHERE stream = '{stream}'"
        for statement, expected in [
            (f"SELECT revision FROM events {where} ORDER BY position LIMIT 1", [(1,)]),
            (f"SELECT revision FROM events {where} ORDER BY position DESC LIMIT 1", [(2,)]),
            (f"SELECT count(*) FROM events {where}", [(2,)]),
            (f"SELECT count(*) FROM events AS OF {before} {where}", [(2,)]),
            (f"SELECT events, last_revision FROM streams {where}", [(2, 2)]),
        ]:
            assert db.execute(statement).fetchall() == expected, statement
