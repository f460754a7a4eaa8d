"""Apache Superset. It needs older versions of SQLAlchemy and pandas, so it has an environment of its own."""

import json
import os

from shop import COLUMNS, HERE, ORDERS, TABLES, install, output_of

# Creating Superset's own permissions would take longer than the test, so its admin needs none.
CONFIGURATION = """
from superset.security import SupersetSecurityManager

class AllowEverything(SupersetSecurityManager):
    def has_access(self, *arguments, **options):
        return True

    can_access = has_access

CUSTOM_SECURITY_MANAGER = AllowEverything
SECRET_KEY = "only for this test, and long enough for a key"
SQLALCHEMY_ENGINE_OPTIONS = {"isolation_level": "AUTOCOMMIT"}  # SQL Lab would lock its own SQLite file.
WTF_CSRF_ENABLED = False
TALISMAN_ENABLED = False
"""


def test_superset(url, tmp_path):
    python = install("python", "sql-tools-superset", HERE / "superset" / "requirements.txt") / "bin" / "python"
    configuration = tmp_path / "superset_config.py"
    configuration.write_text(CONFIGURATION)
    environment = os.environ | {"SUPERSET_HOME": str(tmp_path), "SUPERSET_CONFIG_PATH": str(configuration)}
    output = output_of(python, HERE / "superset_charts.py", url, env=environment)

    daily = [2.5, 3.5, 4.5]
    assert json.loads(output.splitlines()[-1]) == {
        "schemas": ["information_schema", "projections", "public"],
        "tables": TABLES,
        "columns": COLUMNS,
        "indexes": [["status", "items"]],
        "grains": dict.fromkeys(["PT1S", "PT5S", "PT1M", "PT15M", "PT1H", "P1D"], daily)
        | dict.fromkeys(["P1W", "P1M", "P3M", "P1Y"], [sum(daily)]),
        "top series": [2.5, 4.5],
        "virtual dataset": [{"total": 50}],
        "filter values": ["closed", "open"],
        "preview": ORDERS,
        "point in time": [{"n": 0}],
    }
