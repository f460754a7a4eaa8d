#!/usr/bin/env python3
"""Manages a projection with gaffer, and checks each command's effect with the command line of Annals.

Started by `run`, as: scenario.py ANNALS GAFFER...
"""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

ANNALS, *GAFFER = sys.argv[1:]
URL = os.environ["ANNALS_URL"]
NOT_FOUND = 3  # The exit code of annals.

CONFIG = """
[env.test]
connection = "{url}"
default = true

[[projection]]
name = "copy"
entry = "copy.js"
engine_version = {engine}
"""


def write_project(event_type, engine=1):
    Path("gaffer.toml").write_text(CONFIG.format(url=URL, engine=engine))
    script = f"fromStream('order-1').when({{ Placed(s, e) {{ emit('copies', '{event_type}', e.data); }} }});\n"
    Path("copy.js").write_text(script)


def run(command, code):
    # No telemetry, and no settings of the user.
    isolated = {"DO_NOT_TRACK": "1", "XDG_CONFIG_HOME": os.getcwd()}
    ran = subprocess.run(command, env=os.environ | isolated, text=True, capture_output=True, timeout=120)
    assert ran.returncode == code, ran
    return ran


def gaffer(*arguments, code=0):
    print("gaffer", *arguments, flush=True)
    return run([*GAFFER, *arguments, "--no-update-check"], code)


def annals(*arguments, code=0):
    return run([ANNALS, *arguments, "-o", "json", "--server", URL], code).stdout


def status():
    return json.loads(annals("projection", "show", "copy"))["status"]


def history():
    """Returns gaffer's view of the changes, latest first."""
    return json.loads(gaffer("history", "copy", "--json").stdout)


def emitted_type():
    """Appends an event, and returns the type that the projection emits for it."""
    appended = json.loads(annals("stream", "append", "order-1", "--type", "Placed", "--data", "{}"))
    annals("projection", "state", "copy", "--at-least", str(appended["position"]))
    return json.loads(annals("stream", "read", "copies", "--backwards", "--limit", "1"))["type"]


def main():
    write_project("First")
    gaffer("deploy", "--yes")
    assert emitted_type() == "First"
    gaffer("deploy", "--dry-run")
    gaffer("status")
    first = history()[0]

    # A rollback restores the script, which still emits.
    write_project("Second")
    gaffer("diff", "copy")
    gaffer("deploy", "--yes")
    assert emitted_type() == "Second"
    gaffer("rollback", "copy", first["contentHash"], "--yes")
    assert emitted_type() == "First"

    gaffer("disable", "copy", "--yes")
    assert (status(), history()[0]["enabled"]) == ("Stopped", False)
    gaffer("enable", "copy")
    assert (status(), history()[0]["enabled"]) == ("Running", True)

    # A deleted projection is deployed again, although its script has not changed.
    write_project("First")
    gaffer("delete", "copy", "--yes")
    annals("projection", "show", "copy", code=NOT_FOUND)
    gaffer("deploy", "--yes")
    assert emitted_type() == "First"
    assert history()[0]["tool"] == "Gaffer"

    write_project("Third")
    gaffer("recreate", "copy", "--yes")
    assert emitted_type() == "Third"

    # The second engine is rejected, and nothing is created.
    gaffer("delete", "copy", "--yes")
    write_project("Third", engine=2)
    rejected = gaffer("deploy", "--yes", code=1)
    assert "engine_version" in rejected.stdout + rejected.stderr, rejected
    annals("projection", "show", "copy", code=NOT_FOUND)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as project:
        os.chdir(project)
        main()
