"""Redacted events in tables, and in cursors that were open before the erasure."""

import psycopg
import pytest
from support import Deployment

CLERK = {"user": "clerk", "password": "clerk-password"}


@pytest.fixture(scope="module")
def site():
    """Three nodes with an ordinary account, in which no projection of another file can keep a report open."""
    with Deployment(nodes=3, tls=True) as deployment:
        deployment.annals("user", "create", CLERK["user"], "--password-stdin", stdin=CLERK["password"])
        yield deployment


@pytest.fixture(scope="module")
def site_sql(site):
    with site.start_sql() as server:
        yield server


def append(site, stream, count):
    for _ in range(count):
        site.annals("stream", "append", stream, "--type", "T", "--data", '{"name": "Ada"}')


def redact(site, event):
    """Returns once the report is `done`."""
    site.annals("erasure", "create", "--event", event, "--reason", "a test", "--yes", "--wait")


@pytest.mark.parametrize("pushdown", ["on", "off"])
def test_every_table_omits_redacted_events(site, site_sql, pushdown):
    stream = f"omitted-{pushdown}"
    append(site, stream, 4)
    with site_sql.connect(**CLERK) as db:
        db.execute(f"SET annals.pushdown = {pushdown}")
        [(before,)] = db.execute("SELECT annals_position()")
        redact(site, f"{stream}@0")
        redact(site, f"{stream}@3")
        where = f"WHERE stream = '{stream}'"
        for statement, expected in [
            (f"SELECT revision FROM events {where} ORDER BY position LIMIT 1", [(1,)]),
            (f"SELECT revision FROM events {where} ORDER BY position DESC LIMIT 1", [(2,)]),
            (f"SELECT count(*) FROM events {where}", [(2,)]),
            (f"SELECT count(*) FROM events AS OF {before} {where}", [(2,)]),
            (f"SELECT events, last_revision FROM streams {where}", [(2, 2)]),
        ]:
            assert db.execute(statement).fetchall() == expected, statement


def test_an_erasure_ends_only_the_cursors_that_may_hold_its_content(site, site_sql):
    append(site, "person-1", 2)
    append(site, "other-1", 2)
    script = 'fromCategory("%s").foreachStream().when({ T: (_, event) => ({ name: event.body.name }) });'
    for category in ["person", "other"]:
        site.annals("projection", "create", category, "--file", "-", stdin=script % category)
        site.annals("projection", "grant", category, CLERK["user"])
    affected = {
        "sorted": "SELECT data FROM events WHERE category = 'person' ORDER BY data->>'name'",
        "states": "SELECT state FROM person, (VALUES (1), (2)) v",
        "past": "SELECT state FROM person AS OF annals_position() AS p, (VALUES (1), (2)) v",
    }
    unaffected = {
        "other_events": "SELECT data FROM events WHERE category = 'other'",
        "other_states": "SELECT state FROM other, (VALUES (1), (2)) v",
        "no_content": "SELECT position FROM events WHERE category = 'person'",
    }
    with site_sql.connect(**CLERK) as db:
        for name, query in (affected | unaffected).items():
            db.execute(f"DECLARE {name} CURSOR WITH HOLD FOR {query}")
            assert len(db.execute(f"FETCH 1 FROM {name}").fetchall()) == 1
        redact(site, "person-1@1")
        for name in affected:
            with pytest.raises(psycopg.errors.SerializationFailure):
                db.execute(f"FETCH 1 FROM {name}")
        for name in unaffected:
            assert len(db.execute(f"FETCH 1 FROM {name}").fetchall()) == 1, name
        assert db.execute(affected["sorted"]).fetchall() == [({"name": "Ada"},)]


def test_a_cursor_reveals_no_erasure_in_a_stream_that_its_account_may_never_read(site, site_sql):
    only_admins = '{"$acl": {"$r": "$admins"}}'
    site.annals("stream", "meta", "set", "case-secret", only_admins)
    append(site, "case-secret", 1)
    append(site, "case-open", 3)
    with site_sql.connect(**CLERK) as db:
        db.execute("DECLARE cases CURSOR WITH HOLD FOR SELECT data FROM events WHERE category = 'case'")
        assert len(db.execute("FETCH 1 FROM cases").fetchall()) == 1
        redact(site, "case-secret@0")
        assert len(db.execute("FETCH 1 FROM cases").fetchall()) == 1

        # The cursor has read this event while it was allowed to.
        site.annals("stream", "meta", "set", "case-open", only_admins)
        redact(site, "case-open@2")
        with pytest.raises(psycopg.errors.SerializationFailure):
            db.execute("FETCH 1 FROM cases")
