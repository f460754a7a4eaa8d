"""The SQL statements on the pages of the examples return the expected rows."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from support import SERVER, TIMEOUT

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"


@pytest.mark.parametrize("name", ["airport", "bank", "camera-api", "orders"])
def test_the_statements_of_an_example(name):
    # The examples are built with the main program, and `sql_steps` in their check.py has the expected rows.
    programs = os.environ.get("PROGRAMS", str(Path(SERVER).parent))
    result = subprocess.run(
        [EXAMPLES / name / "run", SERVER, "--sql", "--quick"],
        env=os.environ | {"PROGRAMS": programs},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=3 * TIMEOUT,
    )
    assert result.returncode == 0, result.stdout
    assert re.search(r"^ok +SQL: ", result.stdout, re.MULTILINE), result.stdout
