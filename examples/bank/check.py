"""The questions of an auditor, two hands in one account, and read models that come late."""

import json
import random
import time

from harness import (
    HERE,
    QUICK,
    App,
    Kills,
    annals,
    check,
    documented_sql,
    main,
    metric,
    parallel,
    pick,
    sql,
    table,
    until,
)

ACCOUNT = "/accounts/ACC-001"


def start():
    annals("log", "import", "--file", HERE / "history.ndjson", admin=True)
    return App()


def create(app, id, initial=0):
    assert app.post("/accounts", {"accountId": id, "initial": initial}).status == 201
    return f"/accounts/{id}"


def live(app, account):
    return app.get(f"{account}/balance?source=event_store").body


def archived_years():
    last = annals("stream", "read", "account-ACC-001")[-1]["position"]
    until("the old years are evicted", lambda: min(metric("annals_archive_evicted_position")) >= last)
    before = sum(metric("annals_archive_events_read_total"))
    rows = table("stream", "read", "account-ACC-001", "--since", "2024-01-01", "--until", "2024-01-31")
    from_archive = sum(metric("annals_archive_events_read_total")) - before
    check("the January statement comes from the archive", (len(rows), from_archive >= 3), (3, True))


def the_past(app):
    stored = annals("stream", "read", "account-ACC-001")
    check("1 the balance", app.get(f"{ACCOUNT}/balance", stored[-1]["position"]).body, {"balance": 800})
    for at, balance in ("2024-01-15T14:00:00Z", 1000), ("2024-01-15T10:02:00Z", 800), ("2024-01-01T00:00:00Z", 0):
        check(f"2 at {at}", app.get(f"{ACCOUNT}/balance?at={at}").body["balance"], balance)
    check("2 at no time", app.get(f"{ACCOUNT}/balance?at=yesterday").status, 400)
    january = app.get(f"{ACCOUNT}/events?from=2024-01-01&to=2024-02-01").body
    expected = [
        (500, "user:123", "2024-01-05T09:00:00Z", stored[1]["id"]),
        (300, "user:123", "2024-01-15T10:00:00Z", stored[2]["id"]),
        (200, "user:456", "2024-01-15T10:05:00Z", stored[3]["id"]),
    ]
    check("3 January", [(line["data"]["amount"], *pick(line, "by", "at", "id")) for line in january], expected)
    rows = table("stream", "read", "account-ACC-001", "--since", "2024-01-01", "--until", "2024-01-31")
    check("3 January as CSV", [json.loads(row["data"])["amount"] for row in rows], [500, 300, 200])
    check("4 all deposits have a currency", [line["data"]["currency"] for line in january], ["USD"] * 3)
    check("4 the log is as it was", annals("stream", "read", "account-ACC-001")[1]["data"], {"amount": 500})


def overdrafts(app):
    rejected = app.post(f"{ACCOUNT}/withdrawals", {"amount": 801})
    check("5 too much", (*rejected[:2], live(app, ACCOUNT)["revision"]), (409, {"error": "insufficient_funds"}, 4))
    # Two programs: within one, commands on an account take turns anyway.
    other = App()

    def race(number):
        account = create(app, f"RACE-{number}", 800)
        statuses = parallel(lambda each: each.post(f"{account}/withdrawals", {"amount": 500}).status, [app, other])
        return *sorted(statuses), live(app, account)["balance"]

    rounds = 20 if QUICK else 100
    check(f"6 of two withdrawals one wins, {rounds} times", set(map(race, range(rounds))), {(201, 409, 300)})
    other.kill()


def lag(app):
    account = create(app, "ACC-002")
    app.post(f"{account}/deposits", {"amount": 1000})
    done, began = app.post(f"{account}/deposits", {"amount": 500}), time.monotonic()
    until(
        "it is materialized", lambda: app.get(f"/events/{done.body['eventId']}/status").body == {"materialized": True}
    )
    took = time.monotonic() - began
    check(f"7 materialized after {took * 1000:.0f} ms", app.get(f"{account}/balance").body, {"balance": 1500})
    check("7 the answer has the position", done.body["position"], done.token)

    account = create(app, "ACC-003")
    app.get(f"{account}/balance", app.post(f"{account}/deposits", {"amount": 1000}).token)
    app.post("/models/balances/pause")
    done = app.post(f"{account}/deposits", {"amount": 500})
    old = app.get(f"{account}/balance")
    check(
        "8 held: old, and says so", (old.body, int(old.headers["annals-as-of"]) < done.token), ({"balance": 1000}, True)
    )
    check("8 not materialized", app.get(f"/events/{done.body['eventId']}/status").body, {"materialized": False})
    check("8 with the token", app.get(f"{account}/balance", done.token, patient=False)[:2], (503, {"error": "behind"}))
    check("8 from the log", live(app, account)["balance"], 1500)
    app.post("/models/balances/resume")
    return done.token


def rebuilds(app, token):
    days = [pick(day, "day", "change") for day in app.get(f"{ACCOUNT}/days", token).body]
    check("9 a new model of old events", days, [("2024-01-05", 500), ("2024-01-15", 500), ("2024-02-03", -200)])
    app.get(f"{ACCOUNT}/balance", token)
    before = sql("select * from balances order by 1")
    sql("truncate balances")
    assert app.post("/models/balances/rebuild").status == 200
    app.get(f"{ACCOUNT}/balance", token)
    check(f"10 {len(before)} balances are rebuilt", sql("select * from balances order by 1"), before)


def snapshots(app):
    account = create(app, "LONG")
    imported = 990 if QUICK else 0
    line = (
        '{"stream":"account-LONG","type":"MoneyDeposited","data":{"amount":1},"id":"00000000-0000-4000-8000-%012d"}\n'
    )
    if imported:
        lines = "".join(line % n for n in range(imported))
        annals("log", "import", "--append", "--no-verify", "--file", "-", stdin=lines, admin=True)
    for _ in range(1050 - imported):
        app.post(f"{account}/deposits", {"amount": 1})
    short, whole = live(app, account), app.get(f"{account}/balance?at=9999-01-01").body
    check(f"11 a load replays {short['replayed']} events", (short["balance"], short["replayed"] < 1000), (1050, True))
    check("11 and equals the whole replay", pick(whole, "balance", "replayed"), (1050, 1051))


def fraud(app):
    ids = [f"R-{number:04}" for number in range(40 if QUICK else 1000)]
    guilty = sorted(random.sample(ids, 7))

    def transact(id):
        account = create(app, id, 10_000)
        moves = [("withdrawals", random.randint(901, 1500)) for _ in range(3 if id in guilty else random.randint(0, 2))]
        moves += [("withdrawals", random.choice([50, 900])), ("deposits", random.randint(1, 2000))]
        random.shuffle(moves)
        return max(app.post(f"{account}/{kind}", {"amount": amount}).token for kind, amount in moves)

    found = app.get("/suspicious", max(parallel(transact, ids))).body
    check(f"12 seven of {len(ids)} accounts are suspicious", [row["account"] for row in found], guilty)


def steps():
    app = start()
    archived_years()
    with Kills():
        the_past(app)
        overdrafts(app)
        rebuilds(app, lag(app))
        snapshots(app)
        fraud(app)


def sql_steps():
    app = start()
    app.post(f"{create(app, 'ACC-002')}/deposits", {"amount": 1000})
    january, balances = documented_sql()
    expected = [
        "2024-01-05 09:00:00+00|MoneyDeposited|500|user:123",
        "2024-01-15 10:00:00+00|MoneyDeposited|300|user:123",
        "2024-01-15 10:05:00+00|MoneyDeposited|200|user:456",
    ]
    check("SQL: January", january, expected)
    check("SQL: the balance after each event", [row.split("|")[-1] for row in balances], "0 500 800 1000 800".split())


main(steps, start, "account-", sql_steps=sql_steps)
