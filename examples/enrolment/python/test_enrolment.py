"""Tests of the rules under concurrency. The fixture `annals` starts a temporary server."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from annals_client import Annals
from app import register
from rules import Define, Enrol, Rejected, school


@pytest.fixture(autouse=True)
def email_secret(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("EMAIL_SECRET", "only for tests")


def enrol_concurrently(annals: Annals, commands: list[Enrol]) -> int:
    """Returns the number of commands that were accepted."""

    def is_accepted(command: Enrol) -> bool:
        try:
            annals.execute_by_query(school, command)
        except Rejected:
            return False
        return True

    with ThreadPoolExecutor(len(commands)) as threads:
        return sum(threads.map(is_accepted, commands))


def test_a_course_is_never_overbooked(annals: Annals) -> None:
    annals.execute_by_query(school, Define("c1", "Logic", capacity=5))
    students = [f"s{number}" for number in range(12)]
    for student in students:
        register(annals, student, "A student", f"{student}@example.com")
    assert enrol_concurrently(annals, [Enrol("c1", student) for student in students]) == 5


def test_a_student_has_at_most_three_courses(annals: Annals) -> None:
    register(annals, "s1", "Ada", "ada@example.com")
    courses = [f"c{number}" for number in range(8)]
    for course in courses:
        annals.execute_by_query(school, Define(course, "A course", capacity=5))
    assert enrol_concurrently(annals, [Enrol(course, "s1") for course in courses]) == 3
