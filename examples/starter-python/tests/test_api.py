"""Tests of the whole application. They run against a temporary server, with the permissions in policies.json."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from annals_client.testing import TemporaryServer
from fastapi.testclient import TestClient
from tasks.api import app

POLICY = Path(__file__).parents[1] / "policies.json"


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[TemporaryServer]:
    with TemporaryServer(policy=POLICY) as temporary:
        monkeypatch.setenv("ANNALS_URL", temporary.url)
        yield temporary


@pytest.fixture
def http(server: TemporaryServer) -> Iterator[TestClient]:
    with TestClient(app) as client:
        yield client


def run_annals(url: str, command: str, stdin: str = "") -> None:
    program = os.environ.get("ANNALS_BINARY", "annals")
    subprocess.run([program, *command.split(), "--server", url], input=stdin, text=True, check=True)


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


def test_an_erased_task_stays_absent(server: TemporaryServer, monkeypatch: pytest.MonkeyPatch) -> None:
    # An administrator allows the application's account to erase tasks.
    policy = json.loads(POLICY.read_text())
    policy["streamPolicies"]["read-write"]["$erase"] = ["app"]
    run_annals(server.admin_url, "auth policy apply -", json.dumps(policy))

    with TestClient(app) as http:
        http.post("/tasks/1", json={"title": "Call Ada"})
        http.post("/tasks/2", json={"title": "Feed the cat"})
        run_annals(server.url, "erasure create task-1 --reason test --yes --wait")
        assert http.get("/tasks").json() == {"2": "Feed the cat"}
        run_annals(server.url, "projection rebuild tasks")
        assert http.get("/tasks").json() == {"2": "Feed the cat"}

    # A later version of the application deploys a new projection.
    monkeypatch.setattr("tasks.api.PROJECTION", "tasks-2")
    with TestClient(app) as http:
        assert http.get("/tasks").json() == {"2": "Feed the cat"}
