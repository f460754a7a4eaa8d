"""Fixtures for pytest, which loads them automatically when this package is installed."""

from collections.abc import Iterator

import pytest

from .client import Annals
from .testing import TemporaryServer


@pytest.fixture
def annals_server() -> Iterator[TemporaryServer]:
    """A new server for each test, because queries and projections see the events of all streams."""
    with TemporaryServer() as server:
        yield server


@pytest.fixture
def annals(annals_server: TemporaryServer) -> Iterator[Annals]:
    """A client of `annals_server`."""
    with Annals(annals_server.url) as client:
        yield client
