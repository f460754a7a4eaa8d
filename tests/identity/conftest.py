"""The servers that the tests share. A test that changes a provider or stops a server starts its own."""

import pytest
from company import Company
from identity_servers import Directory, TokenIssuer


def pytest_addoption(parser):
    parser.addoption("--clients", default="python,node,rust", help="the official clients to test")
    parser.addoption("--keycloak", action="store_true", help="also run the tests that need Keycloak")


def pytest_generate_tests(metafunc):
    if "official_client" in metafunc.fixturenames:
        metafunc.parametrize("official_client", metafunc.config.getoption("clients").split(","))


def pytest_collection_modifyitems(config, items):
    if not config.getoption("keycloak"):
        for item in items:
            if item.get_closest_marker("keycloak"):
                item.add_marker(pytest.mark.skip(reason="runs only with --keycloak"))


@pytest.fixture(scope="session")
def nodes(tmp_path_factory):
    """Three nodes with TLS and accounts. Use `cluster`, which also has the providers."""
    # The Python and Go clients demand the leader for some calls. With this setting, a follower forwards those too.
    with Company.launch(tmp_path_factory.mktemp("cluster"), settings=["requires_leader=serve"]) as company:
        yield company


@pytest.fixture(scope="session")
def ldap(tmp_path_factory):
    with Directory(tmp_path_factory.mktemp("ldap") / "server") as directory:
        yield directory


@pytest.fixture(scope="session")
def oidc(tmp_path_factory, nodes):
    with TokenIssuer(tmp_path_factory.mktemp("oidc") / "server", redirect_urls=[nodes.callback_url("corp")]) as issuer:
        yield issuer


@pytest.fixture(scope="session")
def cluster(nodes, ldap, oidc):
    """The three nodes, with the providers `dir` (LDAP) and `corp` (OIDC)."""
    nodes.add_provider(ldap)
    nodes.add_provider(oidc)
    return nodes
