"""Tests of the whole application. They run against a temporary server, with the permissions in policies.json."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from annals_client.testing import TemporaryServer
from fastapi.testclient import TestClient
from tasks.api import app

POLICY = Path(__file__).parents[1] / "policies.json"


@pytest.fixture
def http(monkeypatch: pytest.MonkeyPatch) -> Iterator[TestClient]:
    with TemporaryServer(policy=POLICY) as server:
        monkeypatch.setenv("ANNALS_URL", server.url)
        with TestClient(app) as client:
            yield client


def test_a_completed_task_is_not_open(http: TestClient) -> None:
    http.post("/tasks/1", json={"title": "Water the plants"})
    http.post("/tasks/2", json={"title": "Feed the cat"})
    completed = http.post("/tasks/1/completion")
    position = {"annals-position": completed.headers["annals-position"]}
    assert http.get("/tasks", headers=position).json() == {"2": "Feed the cat"}


def test_only_a_retry_can_add_a_task_again(http: TestClient) -> None:
    body = {"title": "Water the plants"}
    key = {"idempotency-key": "request-1"}
    assert http.post("/tasks/1", json=body, headers=key).status_code == 204
    assert http.post("/tasks/1", json=body, headers=key).status_code == 204
    assert http.post("/tasks/1", json=body).status_code == 409
