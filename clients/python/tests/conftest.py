"""All tests share one server, and keep apart by unique names."""

from collections.abc import Iterator
from uuid import uuid4

import pytest
from annals_client import Annals
from annals_client.testing import TemporaryServer


@pytest.fixture(scope="session")
def annals_server() -> Iterator[TemporaryServer]:
    with TemporaryServer() as server:
        yield server


@pytest.fixture(scope="session")
def annals(annals_server: TemporaryServer) -> Iterator[Annals]:
    with Annals(annals_server.url) as client:
        yield client


@pytest.fixture
def name() -> str:
    """A unique name without a dash."""
    return f"n{uuid4().hex}"
