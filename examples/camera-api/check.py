"""A morning of one camera, and what the service withstands."""

import os
from datetime import UTC, datetime

from harness import (
    HERE,
    QUICK,
    App,
    Kills,
    annals,
    check,
    documented_sql,
    main,
    parallel,
    pick,
    sql,
    table,
    types,
    until,
)

ENTRANCE = {"location": "Building A - Entrance", "model": "Matrix IPC-HFW5442", "ipAddress": "192.168.1.101"}
LOBBY = {"location": "Building A - Lobby", "model": "Matrix IPC-HFW5842T", "ipAddress": "192.168.1.102"}
CONFIG = {"resolution": "1920x1080", "frameRate": 30, "bitrate": "2Mbps", "nightMode": True}


def start():
    annals("projection", "create", "camera-statistics", "--file", HERE / "statistics.json")
    annals("projection", "create", "cameras", "--file", HERE / "cameras.json")
    return App()


def report(app, camera, kind, time, **fields):
    return app.post(f"{camera}/events/{kind}", {"timestampUtc": f"2025-07-16T{time}:00Z", **fields})


def morning(app):
    first, again = (app.post("/cameras", ENTRANCE, idempotency_key="first") for _ in range(2))
    id = first.body["cameraId"]
    camera, stream = f"/cameras/{id}", f"camera-{id}"
    check("1 created", (first.status, *pick(first.headers, "location", "etag")), (201, camera, '"0"'))
    check("1 the same key gets the same answer", (*again[:2], again.token), (*first[:2], first.token))
    check("1 and there is one event", types(stream), ["CameraCreated"])
    check("1 an id is given once", app.post("/cameras", ENTRANCE | {"cameraId": id}).status, 409)
    check("2 read with the token", pick(app.get(camera, first.token).body, "isActive", "revision"), (True, 0))
    check("2 an unknown id", app.get("/cameras/none").status, 404)

    moved, stale, same = (app.call("PUT", camera, LOBBY | {"isActive": True}, if_match=f'"{n}"') for n in (0, 0, 1))
    check("3 changed", (moved.status, moved.headers["etag"]), (200, '"1"'))
    check("3 the event has only what differs", annals("stream", "read", stream)[1]["data"]["changes"], LOBBY)
    check("3 an old revision", stale.status, 412)
    check("3 no difference, no event", (same.status, len(types(stream))), (200, 2))

    def step(number, field, value, kind, time, of=camera, **fields):
        done = report(app, of, kind, time, **fields)
        check(f"{number} {kind}", (done.status, app.get(of, done.token).body[field]), (201, value))

    other = app.post("/cameras", ENTRANCE).headers["location"]
    for each in camera, other:
        step(4, "motion", True, "motion-detected", "08:30", of=each, area="Entrance Door", sensitivity="High")
    step(4, "motion", False, "motion-ceased", "08:32", of=other)
    local = {"timestampUtc": "2025-07-16T10:32:00+02:00"}
    check("4 a time that is not in UTC", app.post(f"{other}/events/motion-ceased", local).status, 400)
    step(5, "streaming", True, "stream-on", "08:31", startedBy="auto")
    rejected = report(app, camera, "stream-on", "08:31", startedBy="auto")
    check("5 not while it is on", rejected[:2], (409, {"error": "already_streaming"}))
    step(6, "alarm", "Tamper", "alarm-on", "09:45", alarmType="Tamper", severity="Critical")
    step(7, "alarm", None, "alarm-off", "09:50", clearedBy="operator123")
    check("7 not without an alarm", report(app, camera, "alarm-off", "09:51", clearedBy="operator123").status, 409)
    step(8, "streaming", False, "stream-off", "10:00", reason="Scheduled shutdown")
    step(9, "config", CONFIG, "config-changed", "11:00", changes=CONFIG, changedBy="adminUser")

    gone, twice = app.call("DELETE", camera), app.call("DELETE", camera)
    check("10 decommissioned, twice", (gone.status, twice.status), (204, 204))
    check("10 it takes no commands", report(app, camera, "stream-on", "12:00", startedBy="auto").status, 409)
    check("10 it can still be read", app.get(camera, gone.token).body["isActive"], False)
    active = app.get("/cameras?active=true", gone.token).body
    check("11 it is not among the active", [f"/cameras/{each['cameraId']}" for each in active], [other])
    rows = table("projection", "state", "--rows", "cameras", "--where", "active=true", "--at-least", gone.token)
    found = [row["partition"].replace("camera-", "/cameras/") for row in rows]
    check("11 nor in the server's index", found, [other])
    history = "CameraCreated ConfigChanged MotionDetected StreamOn AlarmOn AlarmOff StreamOff ConfigChanged"
    check("its stream has the whole morning", types(stream), [*history.split(), "CameraDecommissioned"])
    check("the server has counted", app.get("/statistics", gone.token).body, {"cameras": 1, "motions": 2, "alarms": 1})


def alarms(app):
    camera = app.post("/cameras", LOBBY)
    for number in range(100):
        severity = "Unheard of" if number == 40 else "Warning"
        report(app, camera.headers["location"], "alarm-on", "13:00", alarmType="Tamper", severity=severity)

    def told():
        return {line for line in app.lines() if line.startswith("told") and camera.body["cameraId"] in line}

    parked = until(
        "all are handled",
        lambda: len(told()) >= 99 and annals("group", "parked", "ls", "$et-AlarmOn", "alarm-notifier"),
    )
    # Across a failover a group may park the same event twice.
    check("one alarm is parked, 99 are told", ({each["streamRevision"] for each in parked}, len(told())), ({41}, 99))


def own_writes(app):
    other = App(ANNALS_URL=os.environ["ANNALS_URL"] + "&nodePreference=follower")

    def create_and_read(_):
        created = app.post("/cameras", ENTRANCE)
        return other.get(created.headers["location"], created.token).status, created.token

    rounds = 200 if QUICK else 10_000
    statuses, tokens = zip(*parallel(create_and_read, range(rounds)), strict=True)
    check(f"{rounds} times created, and read at another instance", set(statuses), {200})
    before = sql("select * from cameras order by id")
    sql("drop table cameras")
    assert app.post("/models/cameras/rebuild").status == 200
    app.get("/cameras/none", max(tokens))
    check(
        "dropped and rebuilt, row for row",
        (sql("select * from cameras order by id"), len(before)),
        (before, rounds + 3),
    )


def steps():
    app = start()
    with Kills():
        morning(app)
        alarms(app)
        own_writes(app)


def sql_steps():
    app = start()
    entrance, lobby, garage = (
        app.post("/cameras", ENTRANCE | {"location": location}).body["cameraId"]
        for location in ("Entrance", "Lobby", "Garage")
    )
    app.call("PUT", f"/cameras/{garage}", ENTRANCE | {"location": "Garage", "isActive": False}, if_match='"0"')
    # Starting a program separates this time from that of the next event.
    earlier = datetime.now(UTC).isoformat()
    annals("stream", "read", f"camera-{entrance}")
    app.call("DELETE", f"/cameras/{entrance}")

    now, then = documented_sql(("2026-01-31T10:15:00Z", earlier))
    check("SQL: the active cameras", now, [f"camera-{lobby}|Lobby"])
    check("SQL: those that were active", sorted(then), sorted([f"camera-{entrance}", f"camera-{lobby}"]))


def demo():
    app = start()
    for details in ENTRANCE, LOBBY:
        camera = app.post("/cameras", details).headers["location"]
        report(app, camera, "stream-on", "08:31", startedBy="auto")
    report(app, camera, "alarm-on", "09:45", alarmType="Tamper", severity="Critical")
    return app


main(steps, demo, "camera-", sql_steps=sql_steps)
