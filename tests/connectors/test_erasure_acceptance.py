"""An application without `$admins` erases a person with one command, and the documented steps close the report.

The test has a cluster of its own, because it applies a policy, stops the nodes, and needs a report without the
connectors of other tests.
"""

import base64
import http.client
import json
import os
import re
import shutil
import ssl
import subprocess
import uuid
from urllib.parse import quote

import launcher
import pytest
from harness import PATIENCE, sql, until
from support import Worker, system

EXIT_NOT_FOUND = 3
EXIT_FOUND = 4
EXIT_MANUAL = 6

# Each person has one stream in each category.
CATEGORIES = ["customer", "cart", "order", "ticket", "consent"]

NOTHING = {"$r": [], "$w": [], "$d": [], "$mr": [], "$mw": []}
RULES = {f"{category}-": "personal" for category in CATEGORIES} | {
    "ledger-": "read-write",
    "$tag-email:": "read-write",
    "account-": "teller",
    "$projections-shop-": "projections",
    "$all": "log",
}
POLICY = {
    "streamPolicies": {
        "personal": {key: ["app"] for key in [*NOTHING, "$manage", "$erase"]},
        "read-write": NOTHING | {"$r": ["app"], "$w": ["app"]},
        "teller": NOTHING | {"$w": ["teller"]},
        "projections": NOTHING | {"$r": ["app"], "$manage": ["app"]},
        "log": NOTHING | {"$r": ["app", "$connectors"]},
        "closed": NOTHING,
    },
    "streamRules": [{"startsWith": prefix, "policy": policy} for prefix, policy in RULES.items()],
    "defaultStreamRules": {"userStreams": "closed", "systemStreams": "closed"},
}

PROJECTIONS = {
    "shop-bookings": """fromCategory('order').foreachStream().when({
        $init: () => ({}),
        Ordered: (s, e) => { s.recipient = e.data.recipient; emit('ledger-1', 'Booked', { cents: e.data.cents }); },
    })""",
    "shop-activity": """fromAll().when({
        $init: () => ({ seen: [] }),
        Added: (s, e) => { s.seen.push(e.data.item); },
        Asked: (s, e) => { s.seen.push(e.data.question); },
    }).outputState()""",
    "shop-mailing": """fromCategory('customer').partitionBy(e => e.data.email).when({
        $init: () => ({}),
        Registered: (s, e) => { s.address = e.data.address; },
    }).outputState()""",
    "shop-profiles": """options({ columns: { address: 'text' }, indexes: [['address']] });
    fromCategory('customer').foreachStream().when({
        $init: () => ({}),
        Registered: (s, e) => { s.address = e.data.address; },
    }).outputState()""",
    "shop-carts": """fromCategory('cart').foreachStream().when({
        $init: () => ({ items: [] }),
        Added: (s, e) => { s.items.push(e.data.item); },
    }).outputState()""",
    "shop-tickets": json.dumps(
        {"inline": {"category": "ticket", "key": "/streamId", "on": {"Asked": {"question": {"set": "/data/question"}}}}}
    ),
}


class Account:
    """The command line with one connection string. It repeats nothing."""

    def __init__(self, url):
        self.url = url

    def run(self, *words, stdin=""):
        command = [os.environ["SERVER"], *map(str, words)]
        variables = os.environ | {"ANNALS_URL": self.url}
        return subprocess.run(command, input=stdin, env=variables, capture_output=True, text=True, timeout=PATIENCE)

    def __call__(self, *words, stdin="", codes=(0,)):
        """Returns the lines of JSON of a command that must end with one of these exit codes."""
        done = self.run(*words, "-o", "json", stdin=stdin)
        assert done.returncode in codes, f"{words}:\n{done.stdout}\n{done.stderr}"
        return [json.loads(line) for line in done.stdout.splitlines()]

    def append(self, stream, event_type, data, *options):
        self("stream", "append", stream, "--type", event_type, "--data", json.dumps(data), *options)

    def read(self, stream):
        return self("stream", "read", stream, "--resolve-links", codes=(0, EXIT_NOT_FOUND))


class Person:
    def __init__(self, number, name, cents):
        self.number = number
        self.cents = cents
        self.streams = [f"{category}-{number}" for category in CATEGORIES]

        # What an erasure removes. With the common prefix, one search of a node's files covers all but the name.
        self.prefix = uuid.uuid4().hex
        fields = ["address", "item", "recipient", "question", "snapshot", "browser"]
        self.content = {field: f"{self.prefix}-{field}" for field in fields} | {"name": name}

        # What an erasure keeps, because it is in a name or in stream metadata.
        self.email = f"{uuid.uuid4().hex}@home.example"
        self.flow = uuid.uuid4().hex
        self.nickname = uuid.uuid4().hex

    def write(self, app):
        customer, cart, order, ticket, consent = self.streams
        content = self.content
        registered = {"email": self.email, "address": content["address"]}
        app.append(customer, "Registered", registered, "--tag", f"email:{self.email}")
        app("stream", "meta", "set", customer, json.dumps({"nickname": self.nickname}), "--yes")
        app.append(cart, "Added", {"item": content["item"]})
        app.append(f"$snapshot-state@{cart}", "State", {"note": content["snapshot"]}, "--metadata", '{"$through": 0}')
        ordered = {"recipient": content["recipient"], "cents": self.cents}
        metadata = {"$correlationId": self.flow, "browser": content["browser"]}
        app.append(order, "Ordered", ordered, "--metadata", json.dumps(metadata))
        app.append(ticket, "Asked", {"question": content["question"]})

        # No projection reads this event, so the nodes have the name only as Python spells it: M\u00fcller.
        app.append(consent, "Signed", {"name": content["name"]})

        # A consumer parks (dead-letters) the question.
        app("group", "create", ticket, "support")
        consumed = app.run("group", "consume", ticket, "support", "--limit", 1, "--", "sh", "-c", "exit 65")
        assert consumed.returncode == 0, consumed.stderr

    def found_in(self, document):
        """Returns the fields whose markers are in a document, even as JSON escapes."""
        text = re.sub(r"\\+u([0-9a-f]{4})", lambda escape: chr(int(escape[1], 16)), json.dumps(document))
        return {field for field, marker in (self.content | {"email": self.email}).items() if marker in text}


@pytest.fixture
def cluster(tmp_path):
    policy = tmp_path / "policy.json"
    policy.write_text(json.dumps(POLICY))
    with launcher.Cluster.create(os.environ["SERVER"], tmp_path / "cluster", policy=policy) as cluster:
        cluster.start()
        yield cluster
    for node in cluster.nodes:
        assert "panicked" not in node.log.read_text(errors="replace"), node.log_tail()


def create_account(cluster, login, *options):
    password = uuid.uuid4().hex
    Account(cluster.url)("user", "create", login, *options, "--password-stdin", stdin=password)
    return Account(launcher.connection_string(cluster.addresses, cluster.ca_file, password, login))


def create_connectors(admin, directory):
    """Returns the name of the table, which is also that of the directory with the files."""
    name = f"c{uuid.uuid4().hex[:8]}"
    delete = f"{{ sql = 'delete from {name} where position = $1', args = ['.position'] }}"
    targets = {
        "reports": f"{system('postgres').head}table = '{name}'\non_erase = {delete}",
        "lake": f"{system('parquet').target(name)}\non_erase = 'rewrite'",
    }
    for connector, target in targets.items():
        file = directory / f"{connector}.toml"
        file.write_text(
            f"name = '{connector}'\n[source]\ncategories = {CATEGORIES}\nfrom = 'start'\n[target]\n{target}"
        )
        admin("connector", "apply", file)
    return name


def copies(app, admin, people, table):
    """Returns each place with content: a function that reads it, and the fields that it has of each person."""

    def streams(*patterns):
        return lambda: [admin.read(pattern.format(person.number)) for person in people for pattern in patterns]

    def states(name):
        return lambda: app("projection", "state", "--all", name)

    def results(name):
        return lambda: admin("log", "export", "--system", "--prefix", f"$projections-{name}-")

    def rows():
        return sql(f"select to_regclass('{table}')") == [table] and sql(f"select data from {table}")

    def files():
        return system("parquet").select(table, "columns(*)::varchar")

    data = {"email", "address", "item", "recipient", "question", "name"}
    return {
        "streams": (streams(*(category + "-{}" for category in CATEGORIES)), data | {"browser"}),
        "log": (lambda: admin("log", "export", "--system"), data | {"browser", "snapshot"}),
        "snapshots": (streams("$snapshot-state@cart-{}"), {"snapshot"}),
        "parked events": (streams("$persistentsubscription-ticket-{}::support-parked"), {"question"}),
        "emitting projection": (states("shop-bookings"), {"recipient"}),
        "projection over the log": (lambda: app("projection", "state", "shop-activity"), {"item", "question"}),
        "projection by address": (states("shop-mailing"), {"email", "address"}),
        "profiles": (states("shop-profiles"), {"address"}),
        "carts": (states("shop-carts"), {"item"}),
        "inline projection": (states("shop-tickets"), {"question"}),
        "index": (lambda: app("projection", "state", "--rows", "shop-profiles", "--order", "address"), {"address"}),
        "results by address": (results("shop-mailing"), {"address"}),
        "results of profiles": (results("shop-profiles"), {"address"}),
        "results of carts": (results("shop-carts"), {"item"}),
        "table": (rows, data),
        "files": (files, data),
    }


def search_events(cluster, text):
    """Returns the body of the response to a search with the HTTP API, as for an access request."""
    context = ssl.create_default_context(cafile=cluster.ca_file)
    connection = http.client.HTTPSConnection(cluster.leader().address, timeout=PATIENCE, context=context)
    credentials = base64.b64encode(f"admin:{launcher.ADMIN_PASSWORD}".encode()).decode()
    connection.request("GET", f"/api/events?text={quote(text)}", headers={"authorization": f"Basic {credentials}"})
    response = connection.getresponse()
    body = response.read().decode()
    connection.close()
    assert response.status == 200, body
    return body


def has_in_files(node, text):
    """Searches the directory of a stopped node."""
    command = [node.binary, "node", "verify", "--data", node.data, "--search", text]
    done = subprocess.run(command, capture_output=True, text=True)
    print(done.stdout, done.stderr)
    assert done.returncode in (0, EXIT_FOUND)
    return done.returncode == EXIT_FOUND


def rows_in(report, state):
    return sorted((row["kind"], row["name"].split("/")[0]) for row in report["copies"] if row["state"] == state)


def kept_in(report, kind):
    # The list of a filtered report may always lack values.
    assert report["kept"]["truncated"] == report["filtered"]
    return [entry["value"] for entry in report["kept"]["entries"] if entry["kind"] == kind]


def test_an_application_erases_a_person_with_one_command_and_the_report_is_closed(cluster, tmp_path):
    admin = Account(cluster.url)
    app = Account(cluster.app_url)
    ada = Person(7, "Müller", cents=1200)
    bob = Person(8, "Schröder", cents=3400)

    # Deploy the application, which owns its projections, and write two people.
    for name, source in PROJECTIONS.items():
        options = ["--emit"] if "emit(" in source else []
        app("projection", "create", name, "--file", "-", *options, stdin=source)
    table = create_connectors(admin, tmp_path)
    worker = Worker(ANNALS_URL=create_account(cluster, "worker", "--group", "$connectors").url)
    ada.write(app)
    bob.write(app)

    # An account that may only append claims that its booking follows from a stream of Ada.
    teller = create_account(cluster, "teller")
    teller.append("account-1", "Booked", {"cents": -900}, "--metadata", '{"$derivedFrom": "customer-7"}')
    withdrawals = admin.read("account-1")
    assert [(event["data"], event["createdBy"]) for event in withdrawals] == [({"cents": -900}, "teller")]

    # Every check that must find nothing later finds the markers now.
    places = copies(app, admin, [ada, bob], table)
    for place, (read, fields) in places.items():
        until(f"{place}: {fields}", lambda: fields <= ada.found_in(document := read()) & bob.found_in(document))
    bookings = app.read("ledger-1")
    assert [event["data"] for event in bookings] == [{"cents": ada.cents}, {"cents": bob.cents}]
    assert '"consent-7"' in search_events(cluster, "müller")
    backups = tmp_path / "backups"
    admin("backup", "create", "--to", backups)
    admin("backup", "verify", "--from", backups, "--search", "müller", codes=(EXIT_FOUND,))
    leader = cluster.leader()
    follower = next(node for node in cluster.nodes if node is not leader)
    follower.stop()
    assert has_in_files(follower, ada.prefix)
    assert has_in_files(follower, "müller")
    cluster.start()

    # One command does everything that needs no decision.
    erase = ["erasure", "create", *ada.streams, "--reason", "ticket 4711", "--rebuild", "--yes", "--wait"]
    [requested] = app(*erase, codes=(EXIT_MANUAL,))
    erasure = requested["id"]
    assert (requested["requestedBy"], requested["completedAt"]) == ("app", None)
    [report] = admin("erasure", "show", erasure, codes=(EXIT_MANUAL,))
    assert [kind for kind, _ in rows_in(report, "manual")] == ["backup", "emitted-events"]
    done = rows_in(report, "done")
    assert [name for kind, name in done if kind == "projection-states"] == sorted(PROJECTIONS)
    assert [name for kind, name in done if kind == "connector"] == ["lake", "reports"]
    assert [kind for kind, _ in done].count("node-files") == 3
    details = {row["key"]: row["detail"] for row in report["copies"]}
    assert details["snapshots"] == details["parked-events"] == "1 event was redacted."

    # The application checks the booking that the row lists, and confirms it.
    assert f"position {bookings[0]['position']}." in details["emitted-events"]
    assert app.read("ledger-1") == bookings
    app("erasure", "confirm", erasure, "emitted-events", "--reason", "only amounts", "--yes")

    # Only an administrator can state that the backup is gone.
    confirm_backup = ["erasure", "confirm", erasure, "backup", "--reason", "deleted", "--yes"]
    assert app.run(*confirm_backup).returncode != 0
    app("erasure", "show", erasure, codes=(EXIT_MANUAL,))
    shutil.rmtree(backups)
    admin(*confirm_backup)
    until("the completion is recorded", lambda: app("erasure", "show", erasure)[0]["completedAt"])
    [closed] = app("erasure", "show", erasure)
    assert closed["state"] == "done"
    assert set(ada.streams) <= set(kept_in(closed, "stream-name"))

    # Ada's content is gone. Her e-mail address remains only in the log, as a name.
    for place, (read, fields) in places.items():
        document = read()
        allowed = {"email"} if place in ("log", "results by address") else set()
        assert ada.found_in(document) <= allowed, place
        assert bob.found_in(document) >= fields, place
    assert '"consent-7"' not in search_events(cluster, "müller")
    assert admin.read("account-1") == withdrawals

    # The report names what remains, and the records of the erasure do not repeat it.
    [report] = admin("erasure", "show", erasure)
    assert report["completedAt"] == closed["completedAt"]
    assert kept_in(report, "tag") == [f"email:{ada.email}"]
    assert kept_in(report, "partition-key") == [ada.email]
    assert f"$projections-shop-mailing-{ada.email}-result" in kept_in(report, "stream-name")
    assert ada.flow in kept_in(report, "correlation-id")
    assert f'customer-7: nickname = "{ada.nickname}"' in kept_in(report, "stream-metadata")
    assert ada.found_in(report) == {"email"}
    assert bob.found_in(report) == set()
    for stream in "$redactions", f"$erasure-{erasure}":
        assert ada.found_in(admin("stream", "read", stream)) == set(), stream

    # No file of any node has her content, and the same search still finds Bob's.
    worker.kill()
    cluster.stop()
    for node in cluster.nodes:
        assert not has_in_files(node, ada.prefix), node.name
        assert not has_in_files(node, "müller"), node.name
    assert has_in_files(follower, "schröder")
