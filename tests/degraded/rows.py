"""The rows of the matrix: every command of `annals`, with its arguments and what may keep it from working.

The cells of a list run in order, and the lists run concurrently. In the arguments, {s} is a name that is unique
to the state, {dir} is a directory with the files from `FILES`, {id} is a UUID, and other names are set by `remember`.
"""

import dataclasses
import json

FULL = "disk nearly full"
OVERLOAD = "overload"
CLOCK = "wrong clock"
DOWN = "one node down"
NO_QUORUM = "no quorum"
STATES = [FULL, OVERLOAD, CLOCK, DOWN, NO_QUORUM]

PASSWORD = "a password for the matrix"


@dataclasses.dataclass
class Row:
    """A command line. With a quorum, it must succeed in every state that `may_fail` does not name."""

    line: str
    may_fail: tuple = ()
    # True if later rows need its result. Without a quorum, it also runs before the quorum is lost.
    creates: bool = False
    stdin: str = ""
    # The login and the password, if they are not the administrator's.
    login: str = ""
    # A name for later rows, and a regular expression that finds its value in the output.
    remember: tuple = ()
    # The exit codes that count as success.
    codes: tuple = (0,)
    # Text that the output of a success has. It tells a result from a failure that has the same exit code.
    prints: str = ""


NOT_FOUND = (0, 3)
UNHEALTHY = (0, 6)
APPENDS = (FULL, OVERLOAD)
ID = r"[0-9a-f]{8}-[0-9a-f-]{27}"

# Each has two events before the state begins.
STREAMS = ["read", "deleted", "ended", "erased", "redacted", "truncated"]

FILES = {
    "script.js": 'fromStream("{s}-read").when({{ $init: () => ({{ n: 0 }}), $any: (s) => {{ s.n++; }} }});',
    "provider.toml": 'name = "{s}"\n[oidc]\nissuer = "https://127.0.0.1:1/{s}"\naudience = "annals"\n'
    '[groups]\nstaff = ["staff"]\n',
    "connector.toml": 'name = "{s}"\n[source]\ncategories = ["none"]\nfrom = "start"\n'
    '[target]\nkind = "files"\npath = "{dir}/sink"\nformat = "ndjson"\n',
    "import.ndjson": '{{"stream": "{s}-imported", "id": "{id}", "type": "T", "data": {{}}}}\n',
    "schema.json": "{{}}",
    "policy.json": json.dumps({"streamPolicies": {}, "streamRules": []}).replace("{", "{{").replace("}", "}}"),
}

CONCURRENT = [
    [
        Row("stream append {s}-new --type T --data {{}}", APPENDS),
        Row("stream read {s}-read"),
        Row("stream tail {s}-read --from start --limit 1"),
        Row("stream diff {s}-read --at 1"),
        Row("timer set {s}-read due --in 1d --type T", APPENDS, creates=True),
        Row("timer ls"),
        Row("timer cancel {s}-read due", APPENDS, codes=NOT_FOUND),
        Row("timer release", APPENDS),
        Row("stream ls"),
        Row("catalog ls"),
        Row("catalog show T"),
        Row("catalog export --asyncapi"),
        Row("schema infer T"),
        Row("schema check T {dir}/schema.json"),
        Row("schema apply {s} {dir}/schema.json", APPENDS, creates=True),
        Row("schema ls"),
        Row("schema show {s}", codes=NOT_FOUND),
        Row("schema delete {s}", APPENDS, codes=NOT_FOUND),
        Row("stream show {s}-read"),
        Row("log read --limit 1"),
        Row("log tail --from start --limit 1"),
        Row("log locate 1"),
        Row("log export --stream {s}-read"),
        Row("log import --file {dir}/import.ndjson --allow-new-times", (FULL,)),
    ],
    [
        Row("""stream meta set {s}-truncated {{"$tb":1,"$acl":{{"$r":"admin"}}}} --yes"""),
        Row("stream meta show {s}-truncated"),
        Row("stream delete {s}-deleted --yes"),
        Row("stream tombstone {s}-ended --yes"),
        Row("log conventions show"),
        Row("log conventions update --category-separator -", (FULL,)),
        Row("auth policy apply {dir}/policy.json", creates=True),
        Row("auth policy show"),
        Row("auth check admin read {s}-read"),
        Row("auth policy delete --yes"),
    ],
    [
        Row("hold create {s} --stream {s}-read --reason test", creates=True),
        Row("hold ls"),
        Row("hold delete {s} --yes"),
        Row(
            "erasure create --event {s}-redacted@0 --reason test --yes -o json", creates=True, remember=("erasure", ID)
        ),
        Row("erasure create {s}-erased --reason test --yes"),
        # The exit code is the state of the report. It is pending (5) while the job runs. Then it is manual (6), if
        # another list has made its backup by then, or an earlier state has removed its spare node.
        Row("erasure show {erasure}", codes=(0, 5, 6), prints="Not tracked:"),
        Row("erasure ls"),
        Row("erasure confirm {erasure} backup --reason test --yes"),
        Row("erasure retry {erasure} --yes", tuple(STATES)),  # The erasure may still run.
    ],
    [
        Row("user create {s} --group staff --password-stdin", creates=True, stdin=PASSWORD),
        Row("user key create {s} -o json", creates=True, remember=("key", r'"id":"(\w+)"')),
        Row("user key ls {s}"),
        Row("auth whoami", login="{s}:" + PASSWORD),
        Row("user key revoke {s} {key}", login="{s}:" + PASSWORD),
        Row("user password {s} --password-stdin", stdin=PASSWORD + "!"),
        Row("user update {s} --no-groups"),
        Row("user delegates {s} staff"),
        Row("user disable {s}"),
        Row("user enable {s}"),
        Row("user show {s}"),
        Row("user ls"),
        Row("user delete {s} --yes"),
    ],
    [
        Row("auth provider apply {dir}/provider.toml", creates=True),
        Row("auth provider ls"),
        Row("auth provider show {s}"),
        Row("user revoke {s}:ann"),
        Row("auth provider delete {s} --yes"),
    ],
    [
        Row("group create {s}-read g --from start", creates=True),
        Row("group update {s}-read g --max-retries 5"),
        Row("group ls"),
        Row("group show {s}-read g"),
        Row("group consume {s}-read g --limit 1"),
        Row("group consumers {s}-read g --set admin"),
        Row("group parked ls {s}-read g"),
        Row("group parked retry {s}-read g"),
        Row("group parked drop {s}-read g --yes"),
        Row("work cancel group {s}-read::g"),
        Row("work ls"),
        Row("work retry group {s}-read::g"),
        Row("group delete {s}-read g --yes"),
    ],
    [
        Row("projection query --file {dir}/script.js"),
        Row("projection create {s} --file {dir}/script.js", creates=True),
        Row("projection ls"),
        Row("projection show {s}"),
        Row("projection state {s}", codes=NOT_FOUND),
        Row("projection state --result {s}", codes=NOT_FOUND),
        Row("projection state --all {s}"),
        Row("projection state --rows {s}"),
        Row("projection parked ls {s}"),
        Row("projection parked retry {s}", codes=NOT_FOUND),
        Row("projection parked drop {s} --yes", codes=NOT_FOUND),
        Row("projection versions {s}"),
        Row("projection grant {s} staff"),
        Row("projection revoke {s} staff"),
        Row("projection update {s} --file {dir}/script.js"),
        Row("projection delete {s} --yes"),
    ],
    # On a full disk, a command that starts a projection waits 5 s for it. Separate projections overlap the waits.
    [
        Row("projection create {s}-paused --file {dir}/script.js", creates=True),
        Row("projection pause {s}-paused"),
        Row("projection resume {s}-paused"),
        Row("projection delete {s}-paused --yes"),
    ],
    [
        Row("projection create {s}-reset --file {dir}/script.js", creates=True),
        Row("projection apply {s}-reset --file {dir}/script.js"),
        Row("projection reset {s}-reset --yes"),
        Row("projection rebuild {s}-reset --no-wait"),
        Row("projection delete {s}-reset --yes"),
    ],
    [
        Row("connector test {dir}/connector.toml"),
        Row("connector apply {dir}/connector.toml --no-check", creates=True),
        Row("connector ls"),
        Row("connector show {s}", codes=UNHEALTHY),
        Row("connector pause {s}"),
        Row("connector resume {s}"),
        Row("connector reset {s} --to start --yes"),
        Row("connector parked ls {s}"),
        Row("connector parked retry {s}"),
        Row("connector parked drop {s} --event 0@{s}-read --yes"),
        Row("connector parked drop {s} --yes"),
        Row("connector delete {s} --yes"),
    ],
    [
        Row("log scavenge start", creates=True),
        Row("log scavenge show"),
        Row("log scavenge stop", codes=NOT_FOUND),
        Row("backup create --to {dir}/backups --rate 0"),
    ],
    [
        Row("cluster show", codes=UNHEALTHY),
        Row("cluster hash", (DOWN,)),
        Row("cluster raise", (DOWN,)),
        Row("node check", codes=UNHEALTHY),
        Row("node show"),
        Row("node log-level"),
        Row("node logs --last 1"),
        Row("doctor", codes=UNHEALTHY),
    ],
]

# These change the members or the leader, so they run after the others. {spare} is an empty node.
JOIN = [
    Row("cluster scale 3 --yes --no-wait --timeout 2s", (DOWN,)),
    Row("cluster add {spare}"),
]

# These run once the spare node has caught up.
LAST = [
    Row("cluster promote {spare}", (OVERLOAD, DOWN)),
    Row("cluster replace {spare} --with 127.0.0.1:1 --timeout 1s --yes", tuple(STATES)),  # No node is there.
    Row("cluster remove {spare} --yes"),
    Row("node drain --timeout 5s", (OVERLOAD, DOWN)),
    Row("node resume"),
    Row("cluster transfer-leader"),
]

# The commands that an operator does not send to a running cluster, by reason.
EXEMPT = {
    "uses only this machine": [
        "new",
        "cluster certs",
        "node verify",
        "projection test",
        "explain",
        "completion",
        "node config",
        "context create",
        "context ls",
        "context select",
        "context delete",
        "user key generate",
        "node recover",
        "backup ls",
        "backup verify",
        "backup restore",
    ],
    "talks to an identity provider": ["auth login", "auth logout", "auth token"],
    "talks to annals-sql, which only reads": ["sql"],
    "runs until it is stopped": ["serve", "dev", "connector run"],
    "generates load": ["cluster bench append", "cluster bench read", "cluster bench subscribe", "cluster bench mixed"],
}
