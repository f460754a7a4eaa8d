import os

import pytest
from kurrentdbclient import KurrentDBClient
from support import cluster_url

# With accounts, all other files run as an application.
ADMINISTRATOR_FILES = {
    "test_access.py",
    "test_admission.py",
    "test_canary.py",
    "test_projections.py",
    "test_projections_hostile.py",
    "test_schemas.py",
}


@pytest.fixture(scope="session")
def url() -> str:
    found = os.environ.get("ANNALS_URL") or cluster_url()
    if not found:
        pytest.exit("set ANNALS_URL, for example kurrentdb://127.0.0.1:2113?tls=false", 2)
    return found


@pytest.fixture(scope="session")
def client(url):
    with KurrentDBClient(url) as client:
        yield client


@pytest.fixture(scope="session")
def admin(url):
    """A client for what no application may do."""
    with KurrentDBClient(os.environ.get("ADMIN_URL", url)) as admin:
        yield admin


@pytest.fixture
def here(client) -> int:
    """The end of the log before the scenario: everything it writes comes after."""
    return client.get_commit_position(filter_exclude=())


@pytest.hookimpl(tryfirst=True)  # Before the selection by markers.
def pytest_collection_modifyitems(items):
    for item in items:
        if item.path.name in ADMINISTRATOR_FILES:
            item.add_marker("administrator")

    # Scenarios that kill a leader come last: the others share one connection.
    items.sort(key=lambda item: item.path.name in ("test_cluster.py", "test_groups_under_kills.py"))
