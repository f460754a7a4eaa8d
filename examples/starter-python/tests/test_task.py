"""Tests of the rules. They need no server."""

import pytest
from tasks.task import Complete, Rejected, Task, TaskCompleted, decide


def test_a_task_is_completed_once() -> None:
    assert decide(Task.OPEN, Complete()) == [TaskCompleted()]
    assert decide(Task.COMPLETED, Complete()) == []


def test_an_unknown_task_cannot_be_completed() -> None:
    with pytest.raises(Rejected):
        decide(Task.UNKNOWN, Complete())
