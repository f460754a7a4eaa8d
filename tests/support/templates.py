"""Steps for the tests of the project templates that have no projection on the server.

`environment` has the connection string of the account `app` in ANNALS_URL, and that of an administrator in ADMIN_URL.
"""

import json
import subprocess
from pathlib import Path

PROJECTION = "new-tasks"

# All templates write the same events, so the script of this one fits the others too.
SCRIPT = Path(__file__).resolve().parents[2] / "examples/starter-python/src/tasks/open_tasks.js"


def extend_policy(binary, environment, policy_file):
    """Applies a template's policy, with the permissions to erase tasks and to deploy the projection."""
    document = json.loads(Path(policy_file).read_text())
    policies = document["streamPolicies"]
    policies["read-write"]["$erase"] = ["app"]
    policies["manage"] = policies["closed"] | {"$manage": ["app"]}
    document["streamRules"].append({"startsWith": f"$projections-{PROJECTION}", "policy": "manage"})
    _run(
        binary,
        environment,
        "auth",
        "policy",
        "apply",
        "-",
        "--server",
        environment["ADMIN_URL"],
        stdin=json.dumps(document),
    )


def deploy_and_select(binary, environment, position):
    """Creates the projection as `app`, and returns the titles by id as of at least a position."""
    _run(binary, environment, "projection", "create", PROJECTION, "--file", SCRIPT)
    found = _run(binary, environment, "projection", "state", "--rows", PROJECTION, "--at-least", position, "-o", "json")

    # The command only warns where the client packages fail.
    assert "incomplete" not in found.stderr, found.stderr
    rows = map(json.loads, found.stdout.splitlines())
    return {row["partition"].removeprefix("task-"): row["state"]["title"] for row in rows}


def _run(binary, environment, *words, stdin=""):
    done = subprocess.run([binary, *map(str, words)], input=stdin, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, f"annals {words}:\n{done.stdout}{done.stderr}"
    return done
