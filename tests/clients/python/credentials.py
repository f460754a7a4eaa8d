"""Tokens, API keys and LDAP passwords. tests/identity/test_clients.py describes the cases, and runs this file."""

import json
import os
from itertools import islice

import grpc
import pytest
from kurrentdbclient import KurrentDBClient
from kurrentdbclient.exceptions import AccessDeniedError, UnauthenticatedError
from support import ANY, events, positions

CASES = json.loads(os.environ["ANNALS_CREDENTIALS"])
GROUP = "readers"
TIMEOUT_S = 60


class Application:
    def __init__(self, case):
        url = case["url"]
        self.options = {"timeout": TIMEOUT_S}
        if case["token"]:
            # With TLS, this client requires a user in the URL. The credentials of a call replace it.
            url = url.replace("://", "://unused:unused@")
            self.options["credentials"] = grpc.access_token_call_credentials(case["token"])
        self.client = KurrentDBClient(url)

    def append(self, stream):
        self.client.append_to_stream(stream, current_version=ANY, events=events(3), **self.options)

    def read(self, stream):
        return positions(self.client.get_stream(stream, **self.options))

    def subscribe(self, stream):
        with self.client.subscribe_to_stream(stream, **self.options) as subscription:
            return positions(islice(subscription, 3))

    def consume(self, stream):
        with self.client.read_subscription_to_stream(GROUP, stream, **self.options) as consumer:
            delivered = list(islice(consumer, 3))
            for event in delivered:
                consumer.ack(event)
            return positions(delivered)


@pytest.mark.parametrize("case", CASES["accepted"], ids=lambda case: case["name"])
def test_credentials_grant_what_the_prefix_rule_allows(case):
    application = Application(case)
    with application.client:
        application.append(case["stream"])
        # The subscription comes before the read, because it waits until a follower has the events.
        assert application.subscribe(case["stream"]) == [0, 1, 2]
        assert application.read(case["stream"]) == [0, 1, 2]
        assert application.consume(case["stream"]) == [0, 1, 2]

        for operation in (application.append, application.subscribe, application.read, application.consume):
            with pytest.raises(AccessDeniedError):
                operation(case["forbidden"])


@pytest.mark.parametrize("case", CASES["rejected"], ids=lambda case: case["name"])
def test_bad_credentials_are_rejected(case):
    application = Application(case)
    with application.client:
        for operation in (application.append, application.read):
            with pytest.raises(UnauthenticatedError):
                operation(case["stream"])
