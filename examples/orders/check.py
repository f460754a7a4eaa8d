"""A day of a shop, and a checkout that survives a crash behind each of its appends."""

import json
import os
import re
import threading
import time
import uuid
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from harness import App, Program, annals, check, documented_sql, main, parallel, types, until

REJECTED, UNANSWERED = 13, 99  # amounts
keys = defaultdict(set)  # the idempotency keys that the payment service has seen, by path and order


def start():
    """Starts the API and a payment service, and fills the shelves."""
    app = App()

    class Payments(BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["content-length"])))
            keys[self.path, body["order"]].add(self.headers["idempotency-key"])
            if self.path == "/charges" and body["amount"] != UNANSWERED:
                answer = {"accepted": body["amount"] != REJECTED}
                app.post(f"/payments/{body['order']}", answer, correlation_id=self.headers["correlation-id"])
            self.send_response_only(202)
            self.end_headers()

    service = ThreadingHTTPServer(("127.0.0.1", 0), Payments)
    threading.Thread(target=service.serve_forever, daemon=True).start()
    os.environ["PAYMENT_URL"] = f"http://127.0.0.1:{service.server_port}"
    app.post("/inventory/SKU-123", {"quantity": 155})
    app.post("/inventory/SKU-456", {"quantity": 10})
    return app


def newest(app, path):
    return app.get(path, annals("log", "read", "--backwards", "--limit", 1)[0]["position"]).body


def a_day(app):
    def sell(number):
        app.post("/orders", {"order_id": f"DAY-{number}", "items": ["SKU-123"]})
        app.post(f"/orders/DAY-{number}/payments", {"amount": 50})
        app.post(f"/orders/DAY-{number}/shipments", {"tracking": f"T{number}"})

    # "Today" must not end meanwhile.
    if (left := 86_400 - time.time() % 86_400) < 120:
        time.sleep(left)
    worker = Program("worker")
    parallel(sell, range(149))
    done = app.post("/orders", {"order_id": "ORD-1", "items": ["SKU-123", "SKU-456"]})
    order = {"order_id": "ORD-1", "status": "pending", "items": 2}
    check("1 pending", app.get("/orders/ORD-1", done.token).body, order)
    check("8 not shipped before it is paid", app.post("/orders/ORD-1/shipments", {"tracking": "X"}).status, 409)
    paid = [app.post("/orders/ORD-1/payments", {"amount": 100}, idempotency_key="pay") for _ in range(2)]
    check("8 paid twice with one key", paid[1][:2], (201, paid[0].body))
    done = app.post("/orders/ORD-1/shipments", {"tracking": "ABC123"})
    check("8 not shipped twice", app.post("/orders/ORD-1/shipments", {"tracking": "X"}).status, 409)
    check("2 the customer's view", app.get("/orders/ORD-1", done.token).body, order | {"status": "shipped"})
    check("2 the desk's view", app.get("/shipping/today", done.token).body, {"total_shipped_today": 150})
    until("the last item is reserved", lambda: newest(app, "/inventory/SKU-456")["remaining"] == 9)
    check("2 the warehouse's view", app.get("/inventory/SKU-123").body, {"item_id": "SKU-123", "remaining": 5})
    app.post("/orders/ORD-1/deliveries", {"timestamp": "2024-01-15T16:00:00Z"})
    history = [line["type"] for line in app.get("/orders/ORD-1/history").body if line["at"].endswith("Z")]
    check(
        "3 where is my order?",
        history,
        "OrderCreated ItemAdded ItemAdded PaymentReceived OrderShipped OrderDelivered".split(),
    )
    worker.kill()


def checkouts(app, first, **variables):
    """Three checkouts: paid, rejected and late. Returns the number of times that the worker has crashed."""
    crashes, stock = 0, newest(app, "/inventory/SKU-456")["remaining"]
    paid, rejected, late = (f"corr-{first + n}" for n in range(3))
    note = " (7, with crashes)" if variables else ""

    def work(condition, **patience):
        worker = Program("worker", **variables, **patience)

        def attempt():
            nonlocal crashes
            if worker.process.poll() is not None:
                assert worker.process.returncode == 9, worker.lines()
                crashes += 1
                worker.start()
            return condition()

        until("the process gets on", attempt)
        worker.kill()

    def buy(id, amount):
        app.post("/orders", {"order_id": id, "checkout": {"sku": "SKU-456", "amount": amount}}, correlation_id=id)

    def flow(id, *options):
        return types(f"$bc-{id}", *options)

    def reason(id):
        return annals("stream", "read", f"order-{id}")[-1]["data"].get("reason")

    buy(paid, 100)
    work(lambda: "PaymentProcessed" in flow(paid))
    buy(rejected, REJECTED)
    work(lambda: reason(rejected))
    buy(late, UNANSWERED)
    work(lambda: keys["/charges", late], PATIENCE_SECONDS="2")
    until("the timer fires without a worker", lambda: "PaymentOverdue" in flow(late))
    work(lambda: reason(late))
    check(f"6 the other timers are cancelled{note}", annals("timer", "ls"), [])
    app.post(f"/payments/{late}", {"accepted": True}, correlation_id=late)
    work(lambda: "PaymentRefunded" in flow(late))

    begun = ["OrderCreated", "InventoryReserved", "$timer:PaymentOverdue"]
    undone = ["InventoryReleased", "OrderCancelled"]
    credentials, nodes, options = re.fullmatch(r"(.*?@)(.*?)(\?.*)", os.environ["ANNALS_URL"]).groups()
    for node in nodes.split(","):
        found = flow(paid, "--server", f"{credentials}{node}{options}&nodePreference=random")
        check(f"4 one flow through three streams{note}", found, [*begun, "PaymentProcessed"])
    check(f"4 it can be shipped{note}", app.post(f"/orders/{paid}/shipments", {"tracking": "X"}).status, 201)
    check(
        f"5 rejected{note}",
        (flow(rejected), reason(rejected)),
        ([*begun, "PaymentRejected", *undone], "payment rejected"),
    )
    check(
        f"6 too late{note}",
        (flow(late), reason(late)),
        ([*begun, "PaymentOverdue", *undone, "PaymentProcessed", "PaymentRefunded"], "timeout"),
    )
    check(f"5, 6 the stock is back{note}", newest(app, "/inventory/SKU-456")["remaining"], stock - 1)
    calls = [len(keys[path, id]) for path in ("/charges", "/refunds") for id in (paid, rejected, late)]
    check(f"one charge for each order, and one refund{note}", calls, [1, 1, 1, 0, 0, 1])
    return crashes


def steps():
    app = start()
    a_day(app)
    checkouts(app, 123)
    crashes = checkouts(app, 223, CRASH="yes")
    check(f"7 the worker has crashed {crashes} times", crashes >= 15)


def sql_steps():
    # Two earlier days, with payments on both sides of midnight.
    payments = [("2024-01-14T23:59:59Z", 30), ("2024-01-15T00:00:00Z", 45), ("2024-01-15T12:00:00Z", 25)]
    lines = ""
    for number, (created, amount) in enumerate(payments):
        for type, data in ("OrderCreated", {"checkout": None}), ("PaymentReceived", {"amount": amount}):
            event = {"stream": f"order-OLD-{number}", "type": type, "data": data, "created": created}
            lines += json.dumps(event | {"id": str(uuid.uuid4())}) + "\n"
    annals("log", "import", "--file", "-", stdin=lines, admin=True)

    app = start()
    app.post("/orders", {"order_id": "ORD-1", "items": ["SKU-123"]})
    app.post("/orders/ORD-1/payments", {"amount": 100})
    today = annals("stream", "read", "order-ORD-1")[-1]["created"][:10]
    expected = [("2024-01-14", 1, 30), ("2024-01-15", 2, 70), (today, 1, 100)]
    [totals] = documented_sql()
    check("SQL: daily totals", totals, [f"{day} 00:00:00+00|{count}|{total}" for day, count, total in expected])


def demo():
    app = start()
    Program("worker")
    return app


main(steps, demo, "order-", "inventory-", "payment-", sql_steps=sql_steps)
