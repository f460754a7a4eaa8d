"""Extracts the commands of the runbooks and runs them. It needs only the standard library.

live.py runs them on a machine, and tests/kubernetes in a pod. A command is a `$` line of a console
block, or a code span that starts with `annals` or `kubectl`. It applies only to machines if the
paragraph that introduces its block, or the sentence around its span, starts with "On a machine".
Every other command must be `annals` or `kubectl`, because the image contains no other program.
"""

import dataclasses
import pathlib
import re
import shlex

EXIT_UNAVAILABLE = 5

# The objects that `run` creates, and other values that are the same everywhere.
PLACEHOLDERS = {
    "STREAM": "runbook-1",
    "GROUP": "runbook",
    "NAME": "runbook",
    "PARTITION": "runbook-1",
    "POSITION": "0",
    "CODE": "ANN-2010",
    "LOGIN": "runbook",
    "HOST:PORT": "127.0.0.1:1",
}

# The contents of totals.js.
SCRIPT = 'fromCategory("runbook").when({ $init: () => ({ count: 0 }), $any: (state) => { state.count += 1; } });'

# These commands change the membership, never return, or need a failure to act on. They are sent to
# a closed port instead, where a valid command reports that the server is unavailable.
NOT_EXECUTED = (
    "annals cluster add",
    "annals cluster remove",
    "annals cluster replace",
    "annals cluster transfer-leader --to",
    "annals connector parked drop",
    "annals connector parked retry",
    "annals connector resume",
    "annals node logs -f",
    "annals projection parked drop",
    "annals log scavenge stop",
    "annals user disable",
    "annals work cancel",
    "annals work retry",
)

# These need a stopped node or a waiting drain, and connect to no server. Only their flags are checked.
ONLY_PARSED = ("annals node drain --local --force", "annals node verify")

# Commands run in the order of their text, except that these come last, in this order.
LAST = (
    "annals node drain",
    "annals node resume",
    "annals projection pause",
    "annals projection resume",
    "annals group delete",
)
FIRST = ("annals backup create", "annals log scavenge start")

BLOCK_OR_SPAN = re.compile(r"```(\w*)\n(.*?)```|`((?:annals|kubectl)\s[^`]*)`", re.S)


class Broken(Exception):
    """Commands do not work as written. The message lists them."""


@dataclasses.dataclass(frozen=True)
class Command:
    page: str
    text: str
    is_for_machines: bool

    @property
    def program(self):
        return self.text.split()[0]


def commands(root):
    """Returns each distinct command once."""
    found = {}
    for page in sorted(pathlib.Path(root, "docs/runbooks").glob("Annals*.md")):
        markdown = page.read_text()
        for match in BLOCK_OR_SPAN.finditer(markdown):
            language, block, span = match.groups()
            before = markdown[: match.start()].rstrip()
            if span:
                introduction = re.split(r"\.\s+|\n\n|\n- ", before)[-1]
                lines = [" ".join(span.split())]
            elif language == "promql":
                continue
            else:
                introduction = before.split("\n\n")[-1]
                lines = [line.strip() for line in block.splitlines() if line.strip()]
                if language != "console" or not all(line.startswith("$ ") for line in lines):
                    raise Broken(f"{page.name}: a block must be promql, or console with `$ ` on each line")
                lines = [line.removeprefix("$ ") for line in lines]

            is_for_machines = introduction.startswith("On a machine")
            # The note on how to run commands in a pod abbreviates them.
            for line in lines:
                if not line.endswith("-- annals …"):
                    found.setdefault((line, is_for_machines), Command(page.name, line, is_for_machines))
    return sorted(found.values(), key=_order)


def _order(command):
    ranks = [rank for rank, start in enumerate(LAST, start=1) if command.text.startswith(start)]
    first = -1 if command.text.startswith(FIRST) else 0
    return max(ranks, default=first), command.text


def check_text(root):
    """Returns the problems that show without running anything."""
    problems = []
    for command in commands(root):
        if not command.is_for_machines and command.program not in ("annals", "kubectl"):
            problems.append(f"{command.page}: the image has no {command.program}: {command.text}")
        if "--server" in command.text:
            problems.append(f"{command.page}: --server overrides the credentials of a pod: {command.text}")
        if not command.is_for_machines and "|" in command.text:
            problems.append(f"{command.page}: the image has no shell: {command.text}")
    return problems


def create_projection(annals):
    """Creates the projection that the commands refer to, with one event."""
    _create(annals, ["stream", "append", "runbook-1", "--type", "Tested", "--data", "{}"])
    _create(annals, ["projection", "create", "runbook", "--file", "-"], unless=["projection", "show", "runbook"])


def _create(annals, arguments, unless=None):
    """Creates an object, unless a command finds that an earlier run has left it."""
    if unless and annals(unless, "").returncode == 0:
        return
    done = annals(arguments, SCRIPT if "-" in arguments else "")
    if done.returncode != 0:
        raise Broken(f"annals {shlex.join(arguments)}: {done.stderr}")


def run(root, annals, kubectl, placeholders):
    """Runs the commands against a healthy cluster, and returns their number. Raises Broken if any fails.

    `annals` and `kubectl` take a list of arguments and the standard input, and return a completed
    process. `kubectl` is None on a machine. Without the placeholder CONNECTOR, the commands that
    need a connector are not executed.
    """
    values = {**PLACEHOLDERS, **placeholders}
    skipped = (
        NOT_EXECUTED
        if "CONNECTOR" in values
        else (*NOT_EXECUTED, "annals connector show", "annals connector parked ls")
    )
    values.setdefault("CONNECTOR", "runbook")
    placeholder = re.compile(r"\bHOST:PORT\b|\b(?<![-\w])[A-Z]{3,}\b(?![-_]\d)")

    problems = check_text(root)
    count = 0
    create_projection(annals)
    _create(annals, ["group", "create", "runbook-1", "runbook"], unless=["group", "show", "runbook-1", "runbook"])
    for command in commands(root):
        # Select what applies here. The tools of a machine are not ours to test.
        program = {"annals": annals, "kubectl": kubectl}.get(command.program)
        if program is None or (kubectl and command.is_for_machines):
            continue
        missing = set(placeholder.findall(command.text)) - values.keys()
        if missing:
            problems.append(f"{command.page}: no value for {sorted(missing)}: {command.text}")
            continue

        text, redirect, _ = placeholder.sub(lambda match: values[match[0]], command.text).partition("<")
        arguments = shlex.split(text)[1:]
        expected = 0
        if command.text.startswith(ONLY_PARSED):
            # Arguments are parsed from the left, so an unknown one is rejected before this is seen.
            arguments.append("--help")
        elif command.text.startswith(skipped):
            arguments += ["--server", "kurrentdb://127.0.0.1:1?tls=false&maxDiscoverAttempts=1"]
            expected = EXIT_UNAVAILABLE
            if command.text.startswith("annals cluster replace"):
                # It would otherwise retry for ten minutes.
                arguments += ["--timeout", "1s"]

        done = program(arguments, SCRIPT if redirect else "")
        count += 1
        if done.returncode != expected:
            lines = (done.stdout + done.stderr).strip().splitlines()
            output = "\n".join(line for line in lines if not line.startswith("PASS"))[-1000:]
            problems.append(f"{command.page}: exit code {done.returncode}, not {expected}: {command.text}\n{output}")

    if problems:
        raise Broken("\n".join(problems))
    return count
