"""A bank account, as a decider by stream and by query. A command is an amount to add, and may be negative."""

import os
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from annals_client import Codec, Decider, Query, QueryDecider, QueryItem
from annals_client.testing import TemporaryServer


@dataclass(frozen=True)
class Booked:
    amount: int


@dataclass
class Account:
    balance: int = 0


class Overdrawn(Exception):
    pass


def evolve(state: Account, event: Booked) -> Account:
    state.balance += event.amount
    return state


def decide(state: Account, amount: int) -> Sequence[Booked]:
    if state.balance + amount < 0:
        raise Overdrawn
    return [Booked(amount)] if amount else []


account = Decider(name="account", codec=Codec(Booked), initial=Account, evolve=evolve, decide=decide)


def tagged_account(tag: str) -> QueryDecider[Account, int, Booked]:
    """Returns an account whose events have this tag, and are in the stream with this name."""
    return QueryDecider(
        name=tag,
        codec=account.codec,
        query=lambda _amount: Query(QueryItem(types=[Booked], tags=[tag])),
        tags=lambda _event: [tag],
        initial=Account,
        evolve=evolve,
        decide=decide,
    )


def interrupted(action: Callable[[], object], times: int = 1) -> Callable[[Account, int], Sequence[Booked]]:
    """Returns a `decide` whose first calls run an action, which then lies between their read and their append."""
    actions = [action] * times

    def decide_after_action(state: Account, amount: int) -> Sequence[Booked]:
        if actions:
            actions.pop()()
        return decide(state, amount)

    return decide_after_action


def redact(server: TemporaryServer, stream: str, revision: int) -> None:
    program = os.environ.get("ANNALS_BINARY", "annals")
    command = [
        program,
        "erasure",
        "create",
        "--event",
        f"{stream}@{revision}",
        "--reason",
        "test",
        "--yes",
        "--server",
        server.url,
    ]
    result = subprocess.run(command, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr
