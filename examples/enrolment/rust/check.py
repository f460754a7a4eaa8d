"""Checks that the tutorial shows exactly this example, and that its commands have the output that it shows."""

import os
import re
import subprocess
import tempfile
import tomllib
from collections import Counter
from pathlib import Path

from harness import HERE, App, annals, check, main, parallel

PAGE = HERE.parents[2] / "docs/tutorials/first-application.md"
BLOCKS = re.findall(r"^```(\w*)\n(.*?)^```$", PAGE.read_text(), re.DOTALL | re.MULTILINE)
SOURCES = ["src/events.rs", "src/rules.rs", "src/tests.rs", "src/main.rs"]
SECRET = "change-me"


def blocks(language):
    return [text for name, text in BLOCKS if name == language]


def shell(script, directory):
    variables = os.environ | {"PATH": f"{Path(os.environ['SERVER']).parent}:{os.environ['PATH']}"}
    return subprocess.run(["bash", "-ec", script], cwd=directory, env=variables, capture_output=True, text=True)


def check_code():
    check("the kinds of blocks", {name for name, _ in BLOCKS}, {"sh", "toml", "rust", "js", "json", "console"})
    sources = "\n".join((HERE / name).read_text() for name in SOURCES)
    check("the Rust blocks are the sources", "\n".join(blocks("rust")) == sources)
    check("the script is the projection", blocks("js"), [(HERE / "courses.js").read_text()])
    check("the permissions are the policy", blocks("json"), [(HERE / "policies.json").read_text()])


def check_setup():
    # The tests of the workspace, the launcher and `App` do what the other shell blocks say.
    create, *others = blocks("sh")
    dev = "annals dev --accounts --policy policies.json\n"
    check("the other commands", others, ["cargo test\n", dev, f"EMAIL_SECRET={SECRET} cargo run\n"])

    with tempfile.TemporaryDirectory() as directory:
        created = shell(create, directory)
        check("the project is created", (created.returncode, created.stderr), (0, ""))
        project = Path(directory) / "enrolment"
        check("no other source remains", [file.name for file in (project / "src").iterdir()], ["main.rs"])
        generated = tomllib.loads((project / "Cargo.toml").read_text())["dependencies"]

    added = tomllib.loads("".join(blocks("toml")))
    used = tomllib.loads((HERE / "Cargo.toml").read_text())["dependencies"]
    check("the reader has the same dependencies", sorted(generated | added), sorted(used))
    check("in the same versions", {name: used.get(name) for name in added}, added)


def check_transcripts(app):
    for command, expected in re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", "".join(blocks("console")), re.MULTILINE):
        done = shell(command.replace("localhost:8080", app.address), HERE)
        found = (done.stdout + done.stderr).strip()
        pattern = ".*".join(map(re.escape, expected.strip().split("[..]")))
        is_like = re.fullmatch(pattern, found) is not None
        check(command, (done.returncode, expected if is_like else found), (0, expected))


def check_races(apps):
    """Sends competing commands to two instances of the application."""

    def statuses(requests):
        responses = parallel(lambda pair: apps[pair[0] % 2].post(*pair[1]), enumerate(requests))
        return Counter(response.status for response in responses)

    students = [f"racer{number}" for number in range(12)]
    courses = [f"race{number}" for number in range(8)]
    statuses((f"/students/{name}", {"name": name, "email": f"{name}@example.com"}) for name in [*students, "keen"])
    statuses((f"/courses/{name}", {"title": name, "capacity": 5}) for name in courses)

    check("five seats", statuses((f"/courses/race0/students/{name}",) for name in students), {200: 5, 409: 7})
    check("three courses", statuses((f"/courses/{name}/students/keen",) for name in courses[1:]), {200: 3, 409: 4})
    twin = {"name": "Twin", "email": "twin@example.com"}
    check("one address", statuses((f"/students/twin{number}", twin) for number in range(8)), {200: 1, 409: 7})


def check_erasure(app):
    first, again = (app.call("DELETE", "/students/s1") for _ in range(2))
    check("a repeated request finds the same erasure", (again.status, again.body), (200, first.body))
    check("the name is in no event", "Lovelace" in str(annals("log", "export", admin=True)), False)
    check("a forgotten student cannot enrol", app.post("/courses/race1/students/s1").status, 409)


def steps():
    check_code()
    check_setup()
    apps = [App(EMAIL_SECRET=SECRET) for _ in range(2)]
    check_transcripts(apps[0])
    check_races(apps)
    check_erasure(apps[0])


main(steps, None, "course-", "student-")
