"""Lets the commands of one client take turns, so that they do not conflict with each other.

This only avoids needless conflicts. Correctness depends on the server's checks alone.

Invariants:
- A command joins all its queues in one step. So the order is the same in every queue, and there is no deadlock.
- A queue exists only while a command is in it.
"""

import threading
from collections import deque
from collections.abc import Callable, Hashable
from dataclasses import dataclass

from .errors import BusyError


@dataclass(frozen=True)
class TakeTurn:
    """Waits until the earlier commands with any of these keys have ended. Later ones wait until this operation ends.

    An operation yields it at most once. The reply is True if it had to wait, and the error is `BusyError`.
    """

    keys: frozenset[Hashable]


@dataclass(frozen=True, eq=False)
class Ticket:
    """The place of one command in the queues of its keys."""

    keys: frozenset[Hashable]
    wake: Callable[[], None]
    """Called when a command that had to wait has its turn. It must not block."""


class Queues:
    """A first-in, first-out queue of commands for each key. Threads can share it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._queues: dict[Hashable, deque[Ticket]] = {}

    def join(self, ticket: Ticket) -> bool:
        """Enqueues a command, and returns whether it has its turn at once."""
        with self._lock:
            for key in ticket.keys:
                self._queues.setdefault(key, deque()).append(ticket)
            return self._is_first(ticket)

    def require_turn(self, ticket: Ticket, waited_seconds: float) -> None:
        """Raises `BusyError` if a command still does not have its turn after its wait."""
        with self._lock:
            if not self._is_first(ticket):
                raise BusyError(f"the command waited {waited_seconds} seconds for earlier commands")

    def leave(self, ticket: Ticket) -> None:
        """Removes a command, whether it had its turn or not, and wakes those that are next."""
        with self._lock:
            successors = set()
            for key in ticket.keys:
                queue = self._queues.get(key)
                # A thread can be interrupted before it has joined.
                if queue is None or ticket not in queue:
                    continue
                queue.remove(ticket)
                if queue:
                    successors.add(queue[0])
                else:
                    del self._queues[key]

            for successor in successors:
                if self._is_first(successor):
                    successor.wake()

    def _is_first(self, ticket: Ticket) -> bool:
        return all(self._queues[key][0] is ticket for key in ticket.keys)
