"""The events and rules of a task. Replace them with your own."""

from dataclasses import dataclass
from enum import Enum

from annals_client import Codec, Decider


# The name of a class is the type in the log. Once it is written there, it must stay readable.
@dataclass(frozen=True)
class TaskAdded:
    title: str


@dataclass(frozen=True)
class TaskCompleted:
    pass


@dataclass(frozen=True)
class Add:
    title: str


@dataclass(frozen=True)
class Complete:
    pass


Event = TaskAdded | TaskCompleted
Command = Add | Complete


class Rejected(Exception):
    """The rules forbid the command."""


class Task(Enum):
    """The state has only what the rules need."""

    UNKNOWN = "unknown"
    OPEN = "open"
    COMPLETED = "completed"


def decide(state: Task, command: Command) -> list[Event]:
    match command:
        case Add(title):
            if state is not Task.UNKNOWN:
                raise Rejected("the task already exists")
            return [TaskAdded(title)]
        case Complete():
            if state is Task.UNKNOWN:
                raise Rejected("task not found")
            if state is Task.COMPLETED:
                return []  # There is nothing to do.
            return [TaskCompleted()]


def evolve(state: Task, event: Event) -> Task:
    match event:
        case TaskAdded():
            return Task.OPEN
        case TaskCompleted():
            return Task.COMPLETED


task = Decider(
    name="task",  # Its streams are task-<id>.
    codec=Codec[Event](TaskAdded, TaskCompleted),
    initial=lambda: Task.UNKNOWN,
    evolve=evolve,
    decide=decide,
)
