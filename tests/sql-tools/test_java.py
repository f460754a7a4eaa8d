"""JDBC, and the libraries for Java that build on it or replace it. java/Tools.java uses them."""

import pytest
from shop import COLUMNS, HERE, LARGE_OPEN, PASSWORD, TABLES, USER, output_of

EXPECTED = {
    "schemas": ["information_schema", "pg_catalog", "projections", "public"],
    "tables": TABLES,
    "columns": COLUMNS,
    "key": ["partition"],
    "indexed": ["partition", "status", "items"],
    "none": [],
    "large": LARGE_OPEN,
}


@pytest.fixture(scope="module")
def class_path(tmp_path_factory):
    classes = tmp_path_factory.mktemp("classes")
    listing = classes / "libraries"
    goal = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:build-classpath"
    output_of("mvn", "--quiet", "--batch-mode", f"-Dmdep.outputFile={listing}", goal, cwd=HERE / "java")
    output_of("javac", "-proc:none", "-cp", listing.read_text(), "-d", classes, HERE / "java" / "Tools.java")
    return f"{classes}:{listing.read_text()}"


@pytest.mark.parametrize(
    "tool", ["metadata", "parameters", "hikari", "jdbi", "jooq", "jooqGenerator", "hibernate", "r2dbc"]
)
def test_tool(server, environment, class_path, tool):
    url = f"jdbc:postgresql://{server.address}/annals?user={USER}&password={PASSWORD}"
    url += f"&sslmode=verify-full&sslrootcert={server.ca_file}"
    output = output_of("java", "-XX:TieredStopAtLevel=1", "-cp", class_path, "Tools", tool, url, env=environment)
    assert output
    for line in output.splitlines():
        label, values = line.split(":")
        assert values.split() == EXPECTED[label], label
