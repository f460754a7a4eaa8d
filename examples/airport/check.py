"""A year of an airport, and one morning in December. The year comes first: times never go back in a log."""

import json
import os
import random
import sys
import uuid
from contextlib import ExitStack
from datetime import datetime, timedelta

from harness import HERE, QUICK, App, Kills, annals, check, documented_sql, main, parallel, pick, sql, table, until

LEGS = 500 if QUICK else 10_000
INCIDENT = "2025-08-01T12:00:00Z"


def year():
    """Returns ten events for each leg from January to November. 137 legs end delayed, 41 in the third quarter."""
    chance, events = random.Random(1), []
    begins = [datetime(2025, 1, 1, 6) + timedelta(days=leg * 330 // LEGS, seconds=leg) for leg in range(LEGS)]
    third = [leg for leg in range(LEGS) if 7 <= begins[leg].month <= 9]
    delayed = {*chance.sample(third, 41), *chance.sample(sorted(set(range(LEGS)) - set(third)), 96)}
    minutes = dict(zip(sorted(delayed), chance.sample(range(15, 600), len(delayed)), strict=True))
    for leg in range(LEGS):
        stands = [str(chance.randrange(60)) for _ in range(3)]
        story = [
            ("FlightLegCreated", {"flightNumber": f"SK{leg}"}),
            ("StandAllocated", {"stand": stands[0]}),
            ("StandChanged", {"from": stands[0], "to": stands[1]}),
            *(("GateAssigned", {"gate": f"B{chance.randrange(30)}"}) for _ in range(4)),
            ("FlightLegUpdated", {"changes": {"stand": stands[2]}}),
            ("StatusChanged", {"from": "Scheduled", "to": "Boarding"}),
            ("FlightDelayed", {"minutes": minutes[leg]})
            if leg in delayed
            else ("StatusChanged", {"from": "Boarding", "to": "Departed"}),
        ]
        for hour, (type, data) in enumerate(story):
            created = f"{(begins[leg] + timedelta(hours=hour)).isoformat()}Z"
            event = {"stream": f"flightleg-Y{leg}", "type": type, "data": data, "created": created}
            events.append(event | {"id": str(uuid.uuid4()), "metadata": {"by": "system"}})
    return sorted(events, key=lambda event: event["created"])


def morning_events():
    return [json.loads(line) for line in (HERE / "history.ndjson").read_text().splitlines()]


def most_delayed():
    """Returns the flight number and the delay of the 50 most delayed legs of the year."""
    delays = [event for event in year() if event["type"] == "FlightDelayed"]
    delays.sort(key=lambda event: -event["data"]["minutes"])
    return [(event["stream"].replace("flightleg-Y", "SK"), event["data"]["minutes"]) for event in delays[:50]]


def create_projection():
    """Call it after the imports, because it writes events with the current time."""
    annals("projection", "create", "flights", "--file", HERE / "flights.js")
    until("the projection has caught up", lambda: annals("projection", "show", "flights")[0]["progress"] == 100)


def load(app, events):
    """Imports events, and waits until the three models have them."""
    lines = "".join(f"{json.dumps(each)}\n" for each in events)
    annals("log", "import", "--append", "--no-verify", "--file", "-", stdin=lines, admin=True)
    last = annals("stream", "read", events[-1]["stream"])[-1]["position"]
    for model in "dashboard", "analytics", "audit":
        until(f"{model} has caught up", lambda: (app.get(f"/models/{model}").body["position"] or 0) >= last)


def the_year(app):
    events = year()
    load(app, [event for event in events if event["created"] <= INCIDENT])
    copy = app.get("/legs").body
    load(app, [event for event in events if event["created"] > INCIDENT])
    check(f"6 delayed, of {LEGS} legs", sql("select count(*) from dashboard where status = 'Delayed'"), ["137"])
    third = sql("select count, delay_minutes from analytics where quarter = '2025-Q3' and status = 'Delayed'")
    delays = [event for event in events if event["type"] == "FlightDelayed"]
    minutes = sum(event["data"]["minutes"] for event in delays if "2025-07" <= event["created"] < "2025-10")
    check("6 in the third quarter", third, [f"41|{minutes}"])
    check("6 a row for each event", sql("select count(*) from audit"), [str(LEGS * 10)])
    july = [f"{event['stream']}|{event['type']}" for event in events if event["created"].startswith("2025-07-04")]
    found = sql("select 'flightleg-' || leg, type from audit where at::date = '2025-07-04' order by position")
    check(f"7 the {len(july)} updates of 4 July", found, july)
    check(f"7 all {len(copy)} legs at the incident", app.get(f"/legs?at={INCIDENT}").body, copy)


def the_morning(app):
    def moments():
        times = "2025-12-15T10:15:00Z", "2025-12-15T10:45:00Z"
        return [pick(app.get(f"/legs/123?at={at}").body, "status", "stand", "gate") for at in times]

    then = [("Scheduled", "42A", None), ("Boarding", "42A", "B12")]
    check("1 at 10:15 and at 10:45", moments(), then)
    timeline = app.get("/legs/124/timeline").body
    changes = {"from": "42A", "to": "45B", "reason": "Aircraft too large"}
    last = {"time": "2025-12-15T10:30:00Z", "type": "StandChanged", "who": "john@airport.com", "changes": changes}
    check("2 who overrode the allocation?", timeline[2:], [last])
    app.post("/legs/123/cancellation", {"reason": "Weather"})
    found = app.get("/legs/123/timeline").body[-1]["type"], app.get("/legs/123").body["status"]
    check("3 cancelled", found, ("FlightCancelled", "Cancelled"))
    check("3 the past stays", moments(), then)
    check("3 and so does the status", app.post("/legs/123/status", {"to": "Boarding"}).status, 409)
    before, changes = app.get("/legs/124").body, {"stand": "12", "actualTimeOfDeparture": "2025-12-15T11:02:00Z"}
    app.post("/legs/124/update", {"changes": changes})
    check("4 an update is merged", app.get("/legs/124").body, before | changes)


def snapshot(app):
    app.post("/legs/long/schedule", {"flightNumber": "SK1"})
    for number in range(100):
        app.post("/legs/long/gate", {"gate": f"A{number}"})
    check("5 no snapshot after 101 events", app.get("/legs/long").headers["x-replayed"], "101")
    app.post("/legs/long/stand", {"stand": "7"})
    until("there is a snapshot", lambda: app.get("/legs/long").headers["x-replayed"] == "0")
    check("5 after one more, nothing is replayed", app.get("/legs/long").body, app.get("/legs/long?at=9999-01-01").body)


def rebuild(app):
    sql("create database second")
    second = App(DATABASE_URL=os.environ["DATABASE_URL"].replace("/postgres?", "/second?"))

    def change(number):
        if number == 50:
            sql("drop table dashboard")
            assert app.post("/models/dashboard/rebuild").status == 200
        return app.post(f"/legs/Y{number}/gate", {"gate": f"C{number}"}).token

    token = max(parallel(change, range(LEGS // 10 + 100), threads=2))
    rebuilt = app.get("/legs", token).body
    check("8 rebuilt while events arrive", (rebuilt, len(rebuilt)), (second.get("/legs", token).body, LEGS + 3))


def clocks(app):
    app.post("/legs/125/schedule", {"flightNumber": "SK1250"})
    app.post("/legs/125/status", {"to": "Boarding"}, x_sent_at="2025-12-15T11:05:00Z")  # five minutes ahead
    app.post("/legs/125/status", {"to": "Departed"}, x_sent_at="2025-12-15T11:03:00Z")
    check("10 by revisions it has departed", app.get("/legs/125").body["status"], "Departed")
    latest = max(annals("stream", "read", "flightleg-125")[1:], key=lambda event: event["metadata"]["sentAt"])
    check("10 by the writers' clocks it would board for ever", latest["data"]["to"], "Boarding")


def delays(app):
    create_projection()
    expected = most_delayed()
    check("the 50 most delayed", [pick(leg, "flight", "delay") for leg in app.get("/delays").body], expected)
    rows = table(
        "projection", "state", "--rows", "flights", "--where", "status=Delayed", "--order", "-delay", "--limit", 50
    )
    check("the same from the command line", [(row["flight"], int(row["delay"])) for row in rows], expected)
    app.post("/legs/124/delay", {"minutes": 600})
    check("a new delay is there at once", pick(app.get("/delays").body[0], "flight", "delay"), ("SK1240", 600))


def sql_steps():
    lines = "".join(f"{json.dumps(event)}\n" for event in year() + morning_events())
    annals("log", "import", "--file", "-", stdin=lines, admin=True)
    create_projection()
    delayed, before, after, overrides = documented_sql()
    check("SQL: the 50 most delayed", delayed, [f"{flight}|{delay}" for flight, delay in most_delayed()])
    check("SQL: at 10:15 and at 10:45", (before, after), (["Scheduled|42A|"], ["Boarding|42A|B12"]))
    check("SQL: overrides", overrides, [f"system|{LEGS}", "john@airport.com|1"])


def steps():
    app = App()
    with ExitStack() as more, Kills():
        the_year(app)
        load(app, morning_events())
        if "--connectors" in sys.argv:
            from connected import connectors

            more.enter_context(connectors())
        the_morning(app)
        snapshot(app)
        rebuild(app)
        clocks(app)
    [answer] = annals("projection", "query", "--file", HERE / "overrides.js")
    check("the server counts overrides", answer["state"], {"system": LEGS, "john@airport.com": 1})
    delays(app)


def demo():
    annals("log", "import", "--file", HERE / "history.ndjson", admin=True)
    create_projection()
    return App()


main(steps, demo, "flightleg-", sql_steps=sql_steps)
