"""Drivers, query builders and ORMs for Node. node/tools.js uses them."""

import json
import shutil

import pytest
from shop import COLUMNS, HERE, LARGE_OPEN, ORDERS, TABLES, install, output_of

EXPECTED = {
    "exists": True,
    "schemas": ["projections"],  # Sequelize omits `public`.
    "tables": TABLES,
    "columns": COLUMNS,
    "key": ["partition"],
    "indexes": ["orders_pkey", "orders_status_items_idx"],
    "foreignKeys": [],
    "large": LARGE_OPEN,
    "nested": [{"type": "OrderPlaced"}],
    "events": ORDERS,
}


@pytest.fixture
def node(environment, tmp_path):
    """Returns a function that runs Node in a project that has the packages."""
    (tmp_path / "node_modules").symlink_to(install("node", "sql-tools-node", HERE / "node") / "node_modules")
    for name in "package.json", "tools.js":
        shutil.copy(HERE / "node" / name, tmp_path)
    trusting = environment | {"NODE_EXTRA_CA_CERTS": environment["PGSSLROOTCERT"]}
    return lambda *arguments: output_of("node", *arguments, cwd=tmp_path, env=trusting)


@pytest.mark.parametrize("tool", ["pg", "postgres", "knex", "sequelize", "typeorm", "kysely", "drizzle"])
def test_tool(node, tool):
    found = json.loads(node("tools.js", tool))
    assert "large" in found
    assert found == {name: EXPECTED[name] for name in found}


def test_drizzle_kit_pulls_the_schema(node, url, tmp_path):
    options = "--dialect=postgresql", f"--url={url}", "--tablesFilter=orders"
    output = node("node_modules/drizzle-kit/bin.cjs", "pull", *options)
    schema = tmp_path / "drizzle" / "schema.ts"
    assert schema.exists(), output
    assert "partition: text().primaryKey().notNull()" in schema.read_text()
