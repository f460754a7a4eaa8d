"""Runs the statements of the SQL guide in psql, and compares their output with the page."""

import re
from pathlib import Path

DOCS = Path(__file__).parents[2] / "docs"


def test_the_guide_shows_what_its_statements_print(single, single_sql):
    single.annals("log", "import", "--file", DOCS / "projections/shop.ndjson")
    single.annals("projection", "create", "orders", "--file", DOCS / "projections/indexed/orders.js")
    page = (DOCS / "guides/sql.md").read_text()
    examples = re.findall(r"```sql\n(.*?)```\n\n```text\n(.*?)```", page, re.DOTALL)
    assert len(examples) == page.count("```sql") > 0
    for statements, expected in examples:
        printed = single_sql.psql(statements, flags=["--quiet", "--pset=footer=off"])
        assert [line.rstrip() for line in printed.rstrip().splitlines()] == expected.splitlines(), statements
