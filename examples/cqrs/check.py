"""Three lifecycles of one document: when they agree, and when they cannot."""

import random
import threading
from collections import Counter
from urllib.parse import quote

from harness import HERE, QUICK, App, annals, check, main, parallel, pick

MODELS = "live", "inline", "async"


def start():
    for entity in "invoice", "account":
        annals("projection", "create", f"document-{entity}", "--file", HERE / f"{entity}.json")
    return App()


def issue(app, number, amount=34.12):
    invoice = {
        "number": number,
        "issuedTo": {"name": "Oscar the Grouch", "address": "123 Sesame Street"},
        "amount": amount,
    }
    return invoice, app.post("/intents/issue-invoice", invoice)


def read(app, invoice, model, token=None, **options):
    return app.get(f"/invoices/{quote(invoice['number'], safe='')}?model={model}", token, **options)


def invoices(app):
    first, done = issue(app, "INV/2021/11/01")
    [event] = annals("stream", "read", "INV/2021/11/01")
    check("the number is the stream", pick(event, "revision", "type", "data"), (0, "invoice-issued", first))
    check("it has a correlation and a cause", all(pick(event["metadata"], "$correlationId", "$causationId")))
    check("three equal documents", [read(app, first, model, done.token).body for model in MODELS], [first] * 3)

    app.post("/models/invoice/pause")
    second, done = issue(app, "INV/2021/11/02")
    answers = [read(app, second, model, done.token, patient=False)[:2] for model in MODELS]
    check("without the projector", answers, [(200, second), (200, second), (503, {"error": "behind"})])
    old = read(app, second, "async")
    check("or what it had, and as of when", (old.status, int(old.headers["annals-as-of"]) < done.token), (404, True))
    app.post("/models/invoice/resume")

    _, done = issue(app, "INV/2021/12/01")
    live, inline, table = (app.get(f"/invoices?month=2021-11&model={model}", done.token) for model in MODELS)
    check("only one model knows a month", (live.status, inline.status, table.body), (501, 501, [first, second]))


def crashes(app):
    count, killing = 200 if QUICK else 1000, threading.Lock()

    def move(number):
        if number % (count // 10) == 9:
            with killing:
                app.get("/models/invoice")  # It is up.
                app.kill()
                app.start()
        if number < 50:
            return app.post("/intents/make-deposit", {"account": str(number), "cents": 1_000_000})
        intent = random.choice(["deposit", "withdrawal"])
        return app.post(
            f"/intents/make-{intent}", {"account": str(random.randrange(50)), "cents": random.randrange(500)}
        )

    token = max(done.token for done in parallel(move, range(50)) + parallel(move, range(50, count)))
    events, sums = annals("stream", "read", "$ce-account", "--resolve-links"), Counter()
    for event in events:
        sums[event["stream"]] += event["data"]["cents"] * (1 if event["type"] == "DepositMade" else -1)
    check(f"killed ten times: {count} intents, as many events", len(events), count)
    for model in MODELS:
        found = {f"account-{id}": app.get(f"/accounts/{id}?model={model}", token).body["balance"] for id in range(50)}
        check(f"{model} equals the sum over the log", found, dict(sums))


def conflicts(app):
    other = App()

    def race(day):
        number = f"INV/2022/01/{day:02}"
        tried = parallel(lambda pair: issue(pair[0], number, pair[1]), [(app, 1), (other, 2)])
        winners = [invoice for invoice, done in tried if done.status == 201]
        stored = [event["data"] for event in annals("stream", "read", number)]
        return stored == winners == [read(app, {"number": number}, "inline").body]

    check("the loser of a conflict changes neither stream nor document", all(map(race, range(1, 21))))


def steps():
    app = start()
    invoices(app)
    crashes(app)
    conflicts(app)


main(steps, start, "INV/", "account-")
