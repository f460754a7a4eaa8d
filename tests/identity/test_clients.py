"""The official clients work unchanged with a token, an API key and an LDAP password.

This file prepares the cases, and each client's scenario `credentials` in tests/clients runs them. It finds
them in the variable ANNALS_CREDENTIALS, as the JSON lists `accepted` and `rejected`. A case has:

    name        for messages
    url         the connection string
    token       a token to send in the client's own way. If it is empty, the URL has the credentials.
    stream      an empty stream that the prefix rule opens, with the consumer group `readers`
    forbidden   a stream with one event, outside of that rule, with a group of the same name

In an accepted case, the client appends three events to `stream`, and reads, subscribes to and consumes them.
All four operations must be denied on `forbidden`. In a rejected case, its append and its read must fail.
"""

import json
import os
import subprocess
from pathlib import Path
from uuid import uuid4

import pytest
from kurrentdbclient import KurrentDBClient

CLIENTS_RUN = Path(__file__).parent.parent / "clients" / "run"
GROUP = "readers"
EVENTS = 3
FORBIDDEN = "payment-1"


def open_to(group):
    return dict.fromkeys(["$r", "$w", "$d", "$mr", "$mw"], [group])


POLICY = {
    "streamPolicies": {"orders": open_to("orders"), "payments": open_to("payments")},
    "streamRules": [{"startsWith": "order-", "policy": "orders"}, {"startsWith": "payment-", "policy": "payments"}],
}


@pytest.fixture(scope="module")
def admin(cluster):
    with KurrentDBClient(cluster.url) as client:
        yield client


@pytest.fixture(scope="module")
def api_key(cluster, admin):
    """Applies the policy, and returns the key of a service that it names."""
    cluster.annals("auth", "policy", "apply", "/dev/stdin", stdin=json.dumps(POLICY))
    cluster.annals("stream", "append", FORBIDDEN, "--type", "Paid", "--data", "{}")
    admin.create_subscription_to_stream(GROUP, FORBIDDEN)
    yield cluster.create_service("order-service", "orders")
    cluster.annals("auth", "policy", "delete", "--yes")


def with_other_signature(token, other_token):
    return f"{token.rpartition('.')[0]}.{other_token.rpartition('.')[2]}"


def with_other_end(key):
    return key[:-1] + ("1" if key.endswith("0") else "0")


def test_a_client_works_with_every_kind_of_credentials(official_client, cluster, admin, ldap, oidc, api_key):
    # Compile the client first, so that the leader is known at the time at which the client runs.
    subprocess.run([CLIENTS_RUN, "install", official_client], check=True)
    follower = next(node for node in cluster.nodes if node.port != cluster.leader().port)
    authors = {}

    def cases(name, author, login=None, password=None, token=""):
        urls = {
            "the leader": cluster.url_for(login, password),
            "a follower": cluster.url_for(login, password, [follower.address]) + "&nodePreference=follower",
        }
        for node, url in urls.items():
            stream = f"order-{uuid4().hex}"
            admin.create_subscription_to_stream(GROUP, stream)
            authors[stream] = [author] * EVENTS if author else []
            yield {
                "name": f"{name}, through {node}",
                "url": url,
                "token": token,
                "stream": stream,
                "forbidden": FORBIDDEN,
            }

    token = oidc.token("shop")
    forged = with_other_signature(token, oidc.token("shop"))
    accepted = [
        *cases("a bearer token", "corp:shop", token=token),
        *cases("a token as the password", "corp:shop", "$token", token),
        *cases("an API key", "order-service", "order-service", api_key),
        *cases("an LDAP password", "dir:ann", "ann", ldap.passwords["ann"]),
    ]
    rejected = [
        *cases("a forged bearer token", None, token=forged),
        *cases("a forged token as the password", None, "$token", forged),
        *cases("a token without a mapped group", None, token=oidc.token("stranger")),
        *cases("a wrong API key", None, "order-service", with_other_end(api_key)),
        *cases("a wrong LDAP password", None, "bob", ldap.passwords["ann"]),
        *cases("an LDAP user without a mapped group", None, "carol", ldap.passwords["carol"]),
    ]
    cluster.wait_for_nodes()

    environment = os.environ | {
        "ANNALS_URL": cluster.url,
        "ANNALS_CREDENTIALS": json.dumps({"accepted": accepted, "rejected": rejected}),
    }
    subprocess.run([CLIENTS_RUN, "credentials", official_client], env=environment, check=True)

    # The log shows that the client has run each case, and as whom.
    found = {stream: [] for stream in authors}
    for event in cluster.annals("log", "read", "--category", "order"):
        if event["stream"] in found:
            found[event["stream"]].append(event["createdBy"])
    assert found == authors
    assert len(admin.get_stream(FORBIDDEN)) == 1
