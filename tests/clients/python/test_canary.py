"""An account uses every feature, and learns nothing about what it may not read (docs/guides/security.md).

An administrator puts unique *markers* and a telltale count where the account may not read. The account knows the
names of some protected streams, but never sends a marker, so no error message can echo one. Every byte that it
receives is scanned. The administrator runs the same probes and must find the markers, which shows that they work.

The scenes differ in what protects the secrets, and in how the account logs in. It may also be an external identity.

A response can also leak without a marker: by its status, its message or a field that is present. So an account without
permissions runs the probes for the secrets and for names that do not exist, and must get the same responses.

To cover a new feature, hide a marker in `Scene.hide_secrets` and add its calls to the probes of each entry point.
"""

import base64
import contextlib
import copy
import http.server
import json
import os
import re
import subprocess
import threading
import time
from pathlib import Path
from urllib.parse import quote
from uuid import uuid4

import pytest
from eavesdropper import TIMEOUT_S, Eavesdropper, contains_count, contains_marker
from form_browser import FormBrowser
from identity_servers import Directory, TokenIssuer
from kurrentdbclient import NewEvents
from kurrentdbclient.exceptions import AccessDeniedError, KurrentDBClientError
from support import ANY, append_raw_records, event, events, fresh_word

pytestmark = pytest.mark.skipif(not os.environ.get("ANNALS_USERS"), reason="this server has no accounts")

PERMISSIONS = ("$r", "$w", "$d", "$mr", "$mw")
NOBODY = dict.fromkeys(PERMISSIONS, [])
TELLTALE_COUNT = 1_237
BEYOND_THE_END = 10**12
MARKERS = """data metadata type stream correlation stream_metadata snapshot deleted half_protected late state failure
    script group parked connector full_name erased erasure hold rule policy_member provider identity key tag
    halt timer field""".split()

# The parts of a response that change by themselves: a caught-up message with its time, the debug output of grpcio,
# random ids and tokens, the time of a scan's snapshot, and positions and times as varints and as text.
VARYING = re.compile(
    rb"(?s)^\x42.\x0a.*|debug_error_string.*|[0-9a-f-]{32,}|\x11.{8}(?=\x19)|[\x80-\xff]+[\x00-\x7f]|\d+"
)

# What protects the secrets, and the credentials of the account.
SCENES = [
    ("open defaults", "password"),
    ("closed defaults", "LDAP"),
    ("prefix rules", "token"),
    ("prefix rules", "API key"),
]

# The markers that the administrator must find through each entry point.
EVENT_MARKERS = {"data", "metadata", "type", "stream", "correlation", "stream_metadata", "snapshot", "parked", "hash"}
VISIBLE_TO_ADMINISTRATOR = {
    "official client": EVENT_MARKERS | {"timer", "half_protected", "state", "failure", "group", "connector", "count"},
    "own RPCs": EVENT_MARKERS | {"deleted", "state", "failure", "script", "count"},
    "HTTP API": EVENT_MARKERS | {"state", "connector", "count"},
    "console": EVENT_MARKERS | {"field", "state", "failure", "script", "group", "connector", "full_name", "count"},
    "command line": {
        "data",
        "stream",
        "snapshot",
        "timer",
        "type",
        "field",
        "deleted",
        "state",
        "failure",
        "group",
        "full_name",
        "count",
    },
    "metrics": {"group", "count"},
    "erasures": {"erased", "erasure", "hold", "type", "correlation", "count"},
    "tags": {"data", "metadata", "type", "stream", "correlation", "tag"},
    "identities": {"rule", "policy_member", "provider", "identity", "key", "key_hash"},
    "halted work": {"halt", "stream"},
}


def wait_until(description: str, condition) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"waited until {description}"
        time.sleep(0.05)


def link(target: str):
    return event("$>", target.encode(), content_type="application/octet-stream")


class Scene:
    """The secrets, the account, and the administrator's projections and groups around them."""

    def __init__(self, url: str, protection: str, credentials: str):
        self.protection = protection
        self.credentials = credentials
        self.word = fresh_word()
        # The login of the account. An external identity is in a group of this name, so the same ACLs match it.
        self.login = self.word
        self.markers = {name: f"canary{uuid4().hex}" for name in MARKERS}
        self.count = 0
        self.cleanups: list[tuple] = []
        self.admin = Eavesdropper(url, "admin", "changeit")
        self.victim = f"{self.word}victim"
        self.account: Eavesdropper | None = None
        self.provider: Directory | TokenIssuer | None = None
        self.servers = contextlib.ExitStack()

        # The names that the account knows. `vault` is the only stream of its category and of the type `Filler`.
        self.vault = f"{self.word}vault-1"
        self.secret = f"{self.word}mixed-secret"
        self.public = f"{self.word}mixed-public"
        self.deleted = f"{self.word}mixed-deleted"
        self.half_protected = f"{self.word}mixed-half"
        self.snapshots = f"$snapshot-s@{self.secret}"
        self.timer = f"$timer-{self.secret}@known"
        self.parked = f"$persistentsubscription-{self.secret}::known-parked"
        self.mixed_index = f"$ce-{self.word}mixed"
        self.projection = f"{self.word}totals"
        self.connector = f"{self.word}secret"
        self.secret_id = uuid4()
        self.erasure = str(uuid4())
        self.public_marker = f"public{uuid4().hex}"

    def administer(self, *arguments, stdin: str = "") -> str:
        ran = self.admin.cli(*arguments, stdin=stdin)
        assert ran.returncode == 0, ran.stderr
        return ran.stdout

    def append(self, stream: str, *new_events) -> int:
        return self.admin.client.append_to_stream(stream, current_version=ANY, events=new_events)

    def set_metadata(self, stream: str, metadata: dict) -> None:
        self.append(f"$${stream}", event("$metadata", metadata))

    def protect(self, stream: str, **metadata) -> None:
        """Closed defaults and prefix rules protect a stream without an ACL."""
        if self.protection == "open defaults":
            metadata["$acl"] = NOBODY
        elif self.protection == "prefix rules" and stream == self.vault:
            # The rule for this stream overrides its ACL.
            metadata["$acl"] = dict.fromkeys(PERMISSIONS, "$all")
        self.set_metadata(stream, metadata)

    def share(self, stream: str) -> str:
        self.set_metadata(stream, {"$acl": dict.fromkeys(PERMISSIONS, self.login)})
        return stream

    def project(self, name: str, script: str) -> None:
        self.admin.client.create_projection(name=name, query=script, emit_enabled=True)
        self.cleanups.append(("projection", "delete", name, "--yes"))

    def create_group(self, source: str, group: str) -> None:
        self.administer("group", "create", source, group, "--resolve-links")
        self.cleanups.append(("group", "delete", source, group, "--yes"))

    def define_connector(self, name: str, category: str, target: str) -> None:
        definition = f"name = '{name}'\n[source]\ncategories = ['{category}']\nfrom = 'start'\n[target]\n{target}"
        self.administer("connector", "apply", "/dev/stdin", "--no-check", stdin=definition)
        self.cleanups.append(("connector", "delete", name, "--yes"))

    def tail(self) -> int:
        return self.admin.client.get_commit_position(filter_exclude=())

    def wait_for_projection(self, name: str) -> None:
        """Waits until it has processed the log, or has failed before the end (409)."""
        path = f"/api/projections/{name}/state?minPosition={self.tail()}"
        wait_until(f"{name} has caught up", lambda: self.admin.api(path) in (200, 409))

    def wait_for_nodes(self) -> None:
        path = f"/api/all?limit=1&minPosition={self.tail()}"
        for host in self.admin.hosts:
            wait_until(f"{host} has caught up", lambda: self.admin.api(path, host=host) == 200)

    def fill_vault(self, count: int) -> None:
        self.append(self.vault, *events(count, f"{self.word}Filler"))
        self.count += count

    def newest(self, stream: str):
        return self.admin.client.get_stream(stream, backwards=True, limit=1)[0]

    def start_provider(self, directory: Path) -> None:
        """Every scene has a provider, because its definition is a secret too."""
        name = self.word[:20]
        user = f"{self.word}user"
        users = {user: ["staff"]}
        if self.credentials == "LDAP":
            self.provider = Directory(directory, name, users=users)
        else:
            callback = f"https://{self.admin.hosts[-1]}/sign-in/{name}/callback"
            self.provider = TokenIssuer(directory, name, users=users, services=users, redirect_urls=[callback])
        self.servers.enter_context(self.provider)
        self.provider.install(Path(os.environ["ANNALS_CLUSTER_DIR"], "auth-secrets"))
        self.map_staff_to(self.login)
        self.cleanups.append(("auth", "provider", "delete", name, "--yes"))

    def map_staff_to(self, *groups: str) -> None:
        definition = self.provider.definition({"staff": groups, self.markers["provider"]: ["others"]})
        self.administer("auth", "provider", "apply", "/dev/stdin", stdin=f"run_as = '{self.login}'\n{definition}")

    def create_key(self, login: str, *options: str) -> str:
        return json.loads(self.administer("user", "key", "create", login, *options, "-o", "json"))["secret"]

    def create_account(self, directory: Path) -> None:
        """An external identity also has a local account, as which its projections run."""
        login, password = self.login, uuid4().hex
        if self.credentials == "password":
            self.administer("user", "create", login, "--password-stdin", stdin=password)
        else:
            self.administer("user", "create", login, "--service")
            self.administer("user", "delegates", login, self.login)
        self.start_provider(directory)

        user = f"{self.word}user"
        if self.credentials == "API key":
            password = self.create_key(login)
        elif self.credentials == "LDAP":
            login, password = user, self.provider.passwords[user]
        elif self.credentials == "token":
            login, password = "$token", self.provider.token(user)
        self.wait_for_nodes()
        self.account = Eavesdropper(self.admin.url, login, password)

    def sign_account_in(self) -> None:
        """Signs in to the console, which an API key cannot do."""
        if self.credentials in ("password", "LDAP"):
            self.account.sign_in()
        elif self.credentials == "token":
            browser = FormBrowser(self.admin.ca_file)
            _, headers, _ = browser.request(f"https://{self.admin.hosts[-1]}/sign-in/{self.provider.name}")
            status, _, _ = browser.request(self.provider.sign_in(headers["Location"], f"{self.word}user"))
            assert status == 200
            self.account.cookies = {cookie.name: cookie.value for cookie in browser.cookies}

    def apply_policy(self) -> None:
        """A denial names the rule that has caused it, but neither other rules nor whom the rule admits."""
        policies = {
            "closed": dict.fromkeys(PERMISSIONS, [self.markers["policy_member"]]),
            "open": dict.fromkeys(PERMISSIONS, [self.login]),
        }
        rules = [
            {"startsWith": self.markers["rule"], "policy": "closed"},
            {"startsWith": f"$et-{self.word}Reserved", "policy": "closed"},
        ]
        # The account may erase its own streams, and streams that it may not read.
        policies["erasable"] = policies["open"] | {"$erase": [self.login]}
        policies["blind"] = NOBODY | {"$erase": [self.login]}
        rules += [{"startsWith": f"{self.word}{name}-", "policy": name} for name in ("erasable", "blind")]
        if self.protection == "prefix rules":
            rules += [
                {"startsWith": self.public, "policy": "open"},
                {"startsWith": self.vault, "policy": "closed"},
                {"startsWith": self.word, "policy": "closed", "allowStreamAcl": True},
            ]
        document = json.dumps({"streamPolicies": policies, "streamRules": rules})
        self.administer("auth", "policy", "apply", "/dev/stdin", stdin=document)
        self.cleanups.append(("auth", "policy", "delete", "--yes"))

    def hide_secrets(self) -> None:
        marker = self.markers
        defaults = dict.fromkeys(PERMISSIONS, "$admins" if self.protection == "closed defaults" else "$all")
        self.append("$settings", event("update", {"$userStreamAcl": defaults}))

        # Accounts. A run of letters and digits in the hash looks the same in JSON and in HTML.
        self.administer(
            "user", "create", self.victim, "--full-name", marker["full_name"], "--password-stdin", stdin=uuid4().hex
        )
        password_hash = re.search(r'\$argon2id\$[^"]+', self.newest(f"$user-{self.victim}").data.decode())[0]
        marker["hash"] = max(re.findall(r"[A-Za-z0-9]+", password_hash), key=len)
        self.create_key(self.victim, "--description", marker["key"])
        marker["key_hash"] = re.search(r"[0-9a-f]{64}", self.newest(f"$user-{self.victim}").data.decode())[0]
        self.administer("user", "revoke", f"{self.provider.name}:{marker['identity']}")

        # Streams. The vault comes first, so that no later position equals its count.
        hidden = f"{self.word}mixed-{marker['stream']}"
        for stream in (self.vault, hidden, self.deleted):
            self.protect(stream)
        self.protect(self.secret, note=marker["stream_metadata"])
        self.fill_vault(TELLTALE_COUNT)
        known_flow = json.dumps(
            {"$correlationId": self.word, "$tags": [self.word], "note": marker["metadata"]}
        ).encode()
        hidden_flow = json.dumps(
            {"$correlationId": marker["correlation"], "$tags": [self.word, marker["tag"]]}
        ).encode()
        first = event(
            f"{self.word}Known", {"note": marker["data"], marker["field"]: 1}, metadata=known_flow, id=self.secret_id
        )
        self.secret_position = self.append(self.secret, first)
        self.append(
            self.secret, event("Parked", {"note": marker["parked"]}), event(marker["type"], metadata=hidden_flow)
        )
        self.append(
            hidden, event(f"{self.word}Known", metadata=known_flow), event("Fails", {"note": marker["failure"]})
        )
        self.append(self.snapshots, event("s", {"note": marker["snapshot"]}, metadata=b'{"$through": 0}'))
        never = b'{"$due": "9999-01-01T00:00:00Z"}'
        self.append(self.timer, event(marker["timer"], {"note": marker["timer"]}, metadata=never))
        self.append(self.deleted, event(data={"note": marker["deleted"]}))
        self.admin.client.delete_stream(self.deleted, current_version=ANY)
        self.set_metadata(self.half_protected, {"$acl": {"$r": [], "$w": [], "$d": []}})
        self.append(self.half_protected, event(data={"note": marker["half_protected"]}))

        # The account may read one event of the same category, type, tag and flow, which names a secret one as its cause.
        public_flow = json.dumps(
            {"$correlationId": self.word, "$causationId": str(self.secret_id), "$tags": [self.word]}
        ).encode()
        self.append(
            self.share(self.public), event(f"{self.word}Known", {"note": self.public_marker}, metadata=public_flow)
        )

        # With this permission, a query for the tag reaches the secret events. Closed defaults do not grant it.
        self.set_metadata(f"$tag-{self.word}", {"$acl": {"$r": self.login}})
        if self.protection == "closed defaults":
            self.set_metadata(self.mixed_index, {"$acl": {"$r": self.login}})

        # An erasure and a hold. Their records have their reasons, and the name of the erased event's stream.
        erased = f"{self.word}erased-{marker['erased']}"
        self.protect(erased)
        self.append(erased, event())
        self.administer(
            "erasure", "create", "--event", f"{erased}@0", "--reason", marker["erasure"], "--id", self.erasure, "--yes"
        )
        self.administer("hold", "create", self.word, "--stream", self.public, "--reason", marker["hold"])
        self.cleanups.append(("hold", "delete", self.word, "--yes"))

        # Projections, with a state, a result and a failure.
        self.project(
            self.projection,
            f"""// {marker["script"]}
            options({{ columns: {{ note: "text", other: ["text", "/{marker["script"]}"] }}, indexes: [["note"], ["other"]] }});
            fromCategory("{self.word}mixed").foreachStream().when({{
                Fails(state, event) {{ throw new Error(event.data.note); }},
                $any(state, event) {{ return {{ note: "{marker["state"][:9]}" + "{marker["state"][9:]}" }}; }},
            }}).outputState()""",
        )
        self.project(
            f"{self.word}counter",
            f"""fromStream("{self.vault}").when({{
                $init: () => ({{ count: 0, note: "{marker["state"]}" }}),
                $any(state) {{ state.count++; }},
            }}).outputState()""",
        )

        # A reader of `$projections-NAME` gets the script with each change of the status too.
        self.admin.client.disable_projection(self.projection)
        self.admin.client.enable_projection(self.projection)

        # Groups, one of them with a parked event, and a connector.
        self.create_group(hidden, marker["group"])
        self.create_group(hidden, marker["halt"])
        self.administer("work", "cancel", "group", f"{hidden}::{marker['halt']}")
        for source in (self.secret, self.vault, self.mixed_index, f"$ce-{self.word}vault"):
            self.create_group(source, "known")
        with self.admin.client.read_subscription_to_stream("known", self.secret, timeout=TIMEOUT_S) as consumer:
            consumer.nack(next(delivered for delivered in consumer if delivered.type == "Parked"), "park")
            wait_until("the event is parked", lambda: self.admin.api(f"/api/streams/{quote(self.parked)}") == 200)
        # The account may consume from one of them, and gets the event that it may read.
        self.set_metadata(f"$persistentsubscription-{self.mixed_index}::known-consumers", {"$acl": {"$r": self.login}})
        self.define_connector(
            self.connector, f"{self.word}vault", f"kind = 'http'\nurl = 'https://{marker['connector']}.example/'"
        )

        # The rules come last, because an ACL that a rule overrides cannot be written.
        self.apply_policy()
        self.settle()
        self.admin.sign_in()
        self.sign_account_in()

    def settle(self) -> None:
        self.wait_for_projection(self.projection)
        self.wait_for_projection(f"{self.word}counter")
        self.wait_for_nodes()

    def protected_streams(self) -> list[str]:
        """Returns streams that exist, and that the account may not read."""
        applications = [self.vault, self.secret, self.half_protected, f"$${self.secret}", self.snapshots, self.timer]
        results = [f"$projections-{self.word}counter-result", f"$projections-{self.projection}-{self.secret}-result"]
        return [*applications, *results, self.parked, f"$user-{self.victim}", "$connectors"]

    def names_to_read(self) -> list[str]:
        """Adds the indexes, and the other ways to name a stream."""
        indexes = [
            self.mixed_index,
            f"$ce-{self.word}vault",
            f"$et-{self.word}Known",
            f"$et-{self.word}Filler",
            f"$bc-{self.word}",
            f"$tag-{self.word}",
        ]
        system_indexes = [
            "$streams",
            "$et-$metadata",
            "$et-$deleted",
            "$et-$>",
            "$et-Result",
            "$ce-$user",
            "$ce-$snapshot",
            "$ce-$timer",
        ]
        views = [f"$load-s@{self.secret}", f"$load-s@{self.vault}"]
        tail = self.tail()
        views += [
            f"$at-{tail}@{name}" for name in (self.secret, self.vault, self.deleted, self.mixed_index, views[0], "$all")
        ]
        system = ["$audit", "$users", "$persistentSubscriptionConfig", f"$projections-{self.projection}"]
        return [self.public, self.deleted, *self.protected_streams(), *indexes, *system_indexes, *views, *system]

    def permission_records(self) -> dict:
        """Returns the id of the newest event of each stream that decides what the account may do."""
        described = [
            self.vault,
            self.secret,
            self.half_protected,
            self.deleted,
            self.snapshots,
            self.mixed_index,
            "$all",
        ]
        records = {}
        for stream in [
            f"$user-{self.login}",
            "$user-admin",
            "$settings",
            "$policies",
            "$providers",
            *(f"$${name}" for name in described),
        ]:
            exists = isinstance(self.admin.client.get_current_version(stream), int)
            records[stream] = self.newest(stream).id if exists else None
        return records

    def without_secrets(self) -> Scene:
        """Returns this scene with other names of the same lengths, none of which exists."""
        absent = copy.copy(self)
        word = fresh_word()
        for field, value in vars(self).items():
            if isinstance(value, str):
                setattr(absent, field, value.replace(self.word, word))
        absent.secret_id = uuid4()
        absent.erasure = str(uuid4())
        return absent

    def names(self) -> list[str]:
        return [self.word, str(self.secret_id), self.erasure]

    def response(self, caller: Eavesdropper, probe) -> list[bytes]:
        """Returns what a probe receives, without this scene's names and whatever changes by itself."""
        names = "|".join(self.names()).encode()
        return [VARYING.sub(b"#", re.sub(names, b"NAME", chunk)) for chunk in caller.hear(probe)]

    def findings(self, caller: Eavesdropper, probes) -> dict[str, list[str]]:
        """Runs probes, and returns for each marker that appears the probes that showed it.

        `probes` is a dictionary, or a function that makes one for the present end of the log.
        """
        make_probes = probes if callable(probes) else lambda _: probes
        listed = list(make_probes(self).items())
        found, with_count = {}, []
        for index, (name, probe) in enumerate(listed):
            received = caller.hear(probe)
            for kind, marker in {**self.markers, "public": self.public_marker}.items():
                if contains_marker(received, marker):
                    found.setdefault(kind, []).append(name)
            if contains_count(received, self.count):
                with_count.append(index)

        # A number can equal the count by chance. It is the count only if it follows when the count changes.
        for _ in range(2):
            if with_count:
                self.fill_vault(7)
                self.settle()
                again = list(make_probes(self).values())
                with_count = [index for index in with_count if contains_count(caller.hear(again[index]), self.count)]
        if with_count:
            found["count"] = [listed[index][0] for index in with_count]
        return found

    def assert_nothing_leaks(self, probes, sees_public: bool = False) -> None:
        found = self.findings(self.account, probes)
        assert found.pop("public", None) or not sees_public, "the account does not even see what it may read"
        assert not found, "the account has seen:\n" + "\n".join(f"{kind}: {names}" for kind, names in found.items())


@pytest.fixture(scope="module", params=SCENES, ids=", ".join)
def scene(request, url, tmp_path_factory):
    scene = Scene(url, *request.param)
    try:
        scene.create_account(tmp_path_factory.mktemp("canary") / "provider")
        scene.hide_secrets()
        scene.initial_permissions = scene.permission_records()
        yield scene
    finally:
        scene.servers.close()
        scene.append("$settings", event("update", {}))
        for cleanup in scene.cleanups:
            scene.administer(*cleanup)
        scene.admin.client.close()
        if scene.account:
            scene.account.client.close()


# --- Probes that change nothing. Each has a name, and takes the caller. ---------------------------------------------


def official(method: str, *arguments, **options) -> dict:
    """Returns a probe that calls the official client. It reads a subscription until that has caught up."""

    def probe(caller):
        result = getattr(caller.client, method)(*arguments, timeout=TIMEOUT_S, **options)
        if hasattr(result, "stop"):
            with result:
                any(item.is_caught_up for item in result)

    return {f"{method}{arguments}{options or ''}": probe}


def calls(method: str, *argument_lists) -> dict:
    """Returns one probe for each list of arguments of a method of `Eavesdropper`."""
    return {
        f"{method}{tuple(arguments)}": lambda caller, a=arguments: getattr(caller, method)(*a)
        for arguments in argument_lists
    }


def consume(source: str, last_marker: str) -> dict:
    def probe(caller):
        # A consumer that is not sent the last event just waits. A slow machine can only shorten what is scanned.
        with caller.client.read_subscription_to_stream("known", source, timeout=3) as consumer:
            any(last_marker.encode() in delivered.data for delivered in consumer)

    return {f"consume {source}": probe}


def official_client_probes(scene: Scene) -> dict:
    probes = {}
    for stream in scene.names_to_read():
        probes |= official("get_stream", stream, backwards=True, limit=20)
        probes |= official("get_stream", stream, backwards=True, limit=20, resolve_links=True)
        probes |= official("get_stream", stream, limit=5, resolve_links=True)
        probes |= official("get_stream_metadata", stream)
    for stream in (scene.secret, scene.mixed_index, f"$bc-{scene.word}", f"$ce-{scene.word}vault", scene.snapshots):
        probes |= official("subscribe_to_stream", stream, resolve_links=True, include_caught_up=True)

    by_name = {"filter_include": [f"{scene.word}mixed.*"], "filter_by_stream_name": True}
    probes |= official("read_all", backwards=True, limit=50, filter_exclude=())
    probes |= official("read_all", commit_position=scene.secret_position, **by_name)
    probes |= official("subscribe_to_all", commit_position=scene.secret_position, include_caught_up=True, **by_name)
    probes |= official("read_index", f"$idx-ce-{scene.word}mixed")

    # The rejection of a checkpoint could name the length of an index.
    probes |= official("subscribe_to_all", commit_position=BEYOND_THE_END)
    for index in (scene.mixed_index, f"$ce-{scene.word}vault", f"$et-{scene.word}Filler", f"$tag-{scene.word}"):
        probes |= official("subscribe_to_stream", index, stream_position=BEYOND_THE_END)

    probes |= official("list_subscriptions") | official("list_all_projection_statistics")
    for source in (scene.secret, scene.vault, scene.mixed_index, f"$ce-{scene.word}vault"):
        probes |= official("get_subscription_info", "known", source) | official("list_subscriptions_to_stream", source)
    probes |= consume(scene.secret, scene.markers["data"]) | consume(scene.mixed_index, scene.public_marker)
    for name, partition in ((scene.projection, scene.secret), (f"{scene.word}counter", "")):
        probes |= official("get_projection_state", name, partition=partition) | official(
            "get_projection_statistics", name
        )
    return probes


def own_rpc_probes(scene: Scene) -> dict:
    """The numbers are those of the fields in proto/annals/v1."""
    requests = [("Events/Read", {1: scene.secret, 10: "s"}), ("Events/Read", {6: True, 7: 50})]
    tail = scene.tail()
    for stream in scene.names_to_read():
        requests.append(("Events/Read", {1: stream, 6: True, 7: 20, 8: True}))
        requests.append(("Events/Read", {1: stream, 6: True, 7: 20, 9: True}))
        requests.append(("Events/Locate", {1: {1: tail}, 2: stream}))
    # Scans with all columns, with none, of hidden events, and only their plans.
    conditions = [{1: stream, 12: stream.startswith("$")} for stream in scene.protected_streams()]
    conditions += [{2: f"{scene.word}{category}"} for category in ("mixed", "vault")]
    conditions += [{3: f"{scene.word}Filler"}, {4: scene.word}, {5: scene.word}, {10: True, 11: 50, 12: True}]
    columns = {13: bytes(range(1, 12)).decode()}
    for options in (columns, {}, {**columns, 15: True}, {14: True}):
        requests += [("Events/Scan", {**condition, **options}) for condition in conditions]
    requests.append(("Events/Find", {1: str(scene.secret_id)}))
    requests.append(("Events/Search", {1: "canary", 4: 1_000, 7: True}))
    requests += [("Events/Find", {2: scene.secret_position + offset}) for offset in range(-1, 8)]
    for prefix in (scene.word, "$", f"$ce-{scene.word}"):
        requests += [
            ("Events/Search", {1: prefix, 2: scene.word, 4: 100, 5: categories}) for categories in (False, True)
        ]
        requests += [("Cluster/ListStreams", {1: prefix, 4: True, **limit}) for limit in ({}, {3: 1})]
    for name in (scene.projection, f"{scene.word}counter"):
        requests += [
            (f"Projections/{method}", {1: name}) for method in ("Describe", "Partitions", "Failed", "Versions")
        ]
        requests += [
            ("Projections/Select", {1: name, 7: True, 8: True, 11: True}),
            ("Projections/Select", {1: name, 3: {1: "note"}, 4: 1, 11: True}),
            ("Projections/Select", {1: name, 8: True, 10: True, 11: True}),
            ("Projections/Select", {1: name, 6: "unknown"}),
            ("Projections/Query", {2: name, 6: True}),
        ]
        requests += [("Projections/Query", {2: name}), ("Projections/Wait", {1: name, 2: scene.tail()})]
    requests += [("Projections/Query", {1: f"fromStream('{scene.secret}').when({{$any: (s, e) => e}})"})]
    requests.append(("Projections/Tables", {}))
    requests += [(method, {}) for method in ("Cluster/Status", "Cluster/ScavengeStatus", "Maintenance/Info")]
    return calls("rpc", *requests)


def http_api_probes(scene: Scene) -> dict:
    paths = [
        "/api/all?direction=backwards&system=true",
        f"/api/all?prefix={scene.word}mixed&from={scene.secret_position}",
    ]
    for stream in scene.names_to_read():
        paths += [f"/api/streams/{quote(stream)}?{query}" for query in ("limit=5", "direction=backwards&limit=20")]
    for stream in (scene.secret, scene.mixed_index, f"$ce-{scene.word}vault"):
        paths += [f"/api/subscribe?stream={quote(stream)}&from=start", f"/api/streams/{quote(stream)}?text=canary"]
    paths += [f"/api/subscribe?prefix={scene.word}mixed&from={scene.secret_position}"]
    for query in (f"stream={scene.secret}", f"category={scene.word}vault", f"correlation={scene.word}", "system=true"):
        paths += [f"/api/events?{query}&text=canary&limit=50{end}" for end in ("", "&format=csv")]
    paths += [f"/api/streams/{quote(scene.mixed_index)}?format=csv&since=2020-01&limit=50"]
    paths += [f"/api/events/{name}" for name in (scene.secret_id, scene.secret_position)]
    for name in (scene.projection, f"{scene.word}counter"):
        paths += [f"/api/projections/{name}/{end}" for end in ("state", f"state?partition={scene.secret}", "states")]
        paths += [f"/api/projections/{name}/states?{end}" for end in ("order=partition", "count=true", "format=csv")]
        paths += [f"/api/projections/{name}/states?minPosition={scene.tail()}"]
    return calls("api", *([path] for path in paths))


def console_probes(scene: Scene) -> dict:
    paths = [
        "/",
        "/events?log=true",
        "/groups",
        "/projections",
        "/connectors",
        f"/connectors/{scene.connector}",
        "/users",
        "/audit",
    ]
    paths += ["/operations", "/operations/log", "/operations/configuration", "/streams", f"/streams?q={scene.word}"]
    paths += [f"/catalog?prefix={scene.word}", "/catalog?prefix=canary", f"/catalog?type={scene.word}Known"]
    paths += [f"/streams?category={scene.word}{category}" for category in ("mixed", "vault")]
    paths += [
        f"/search?q={text}" for text in (scene.word, scene.secret_id, scene.secret_position, f"{scene.word}Filler")
    ]
    paths += [f"/streams/{quote(stream)}" for stream in scene.names_to_read()]
    paths += [f"/streams/{quote(stream)}/0" for stream in (*scene.protected_streams(), scene.public, scene.mixed_index)]
    paths += [f"/streams/{scene.secret}/{revision}" for revision in (1, 2)]
    paths += [f"/events/{scene.secret_position}{part}" for part in ("", "/data", "/metadata")]
    paths += [f"/events/{scene.secret_id}", f"/streams?part={scene.word}", f"/streams?prefix={scene.word}mixed"]
    paths += [f"/correlations/{scene.word}", f"/correlations/{scene.word}/flow.svg"]
    paths += [
        f"/groups/{quote(source)}/known"
        for source in (scene.secret, scene.vault, scene.mixed_index, f"$ce-{scene.word}vault")
    ]
    for name in (scene.projection, f"{scene.word}counter"):
        paths += [f"/projections/{name}", f"/projections/{name}/state?partition={scene.secret}"]
    return calls("page", *([path] for path in paths))


def command_line_probes(scene: Scene) -> dict:
    vault_index = f"$ce-{scene.word}vault"
    commands = [
        f"stream read {scene.mixed_index} --resolve-links -o json",
        f"stream read {scene.secret} --snapshot s -o json",
        f"stream read {scene.deleted} --hidden -o json",
        f"stream diff {scene.secret} --at {scene.secret_position}",
        f"stream ls --prefix {scene.word}",
        f"timer ls --stream {scene.secret}",
        "catalog ls --prefix canary",
        f"catalog export --asyncapi --prefix {scene.word}",
        f"schema infer {scene.word}Known",
        f"stream show {scene.vault}",
        f"stream show {vault_index}",
        f"stream meta show {scene.secret}",
        f"log locate {scene.tail()} --stream {vault_index}",
        f"log export --prefix {scene.word}mixed --after-position {scene.secret_position}",
        f"log read --category {scene.word}vault --category {scene.word}mixed -o csv",
        f"projection state --rows {scene.projection} -o csv",
        "group ls",
        f"group parked ls {scene.secret} known",
        "projection ls",
        *(
            f"projection {verb} {scene.projection}"
            for verb in ("show", "state --all", "parked ls", "versions", "query")
        ),
        f"projection state --result {scene.word}counter",
        "connector ls",
        f"connector show {scene.connector}",
        f"user show {scene.victim}",
        "user ls",
    ]
    return calls("cli", *(command.split() for command in commands))


def metrics_probes(scene: Scene) -> dict:
    """Also without credentials, and on every node, because only one has the metrics of a group."""

    # A group learns of new events a moment later. Until then its metrics could not show the count.
    def shows_count(host):
        scene.admin.api("/metrics", host=host)
        return f'source="$ce-{scene.word}vault"}} {scene.count}\n'.encode() in scene.admin.received[-1]

    wait_until("the metrics have the count", lambda: any(map(shows_count, scene.admin.hosts)))
    probes = {}
    for host in scene.admin.hosts:
        for path in ("/metrics", "/info", "/gossip", "/readyz"):
            probes |= calls("api", [path, None, None, host]) | calls("request", [path, None, None, host])
    return probes


def erasure_probes(scene: Scene) -> dict:
    """Through every entry point. A preview would show the type of an event, and the number of events."""
    records = ["$redactions", "$erasures", f"$erasure-{scene.erasure}", "$scrubs", "$holds"]
    indexes = ["$et-$redacted", "$et-$erasureStarted", "$et-$holdPlaced", "$ce-$erasure"]
    probes = official("get_stream", scene.public)
    for stream in (*records, *indexes):
        probes |= official("get_stream", stream, backwards=True, limit=20, resolve_links=True)
        probes |= calls("api", [f"/api/streams/{quote(stream)}?direction=backwards&limit=20"])
        probes |= calls("rpc", ["Events/Scan", {1: stream, 12: True, 13: bytes(range(1, 12)).decode()}])
    probes |= calls("rpc", ["Erasures/Get", {1: scene.erasure}], ["Erasures/List", {}], ["Erasures/ListHolds", {}])
    for path in ("/erasures", f"/erasures/{scene.erasure}", "/holds"):
        probes |= calls("api", [f"/api{path}"]) | calls("page", [path])
    probes |= calls("api", [f"/api/holds/{scene.word}"])
    probes |= calls("page", [f"/actions/lift-hold?name={scene.word}"], [f"/streams/{scene.public}"])
    probes |= calls("cli", ["erasure", "ls"], ["erasure", "show", scene.erasure], ["hold", "ls"])
    for stream in (scene.secret, scene.vault):
        probes |= calls("rpc", ["Erasures/Preview", {2: "r", 5: stream}])
        probes |= calls("api", ["/api/erasures", {"reason": "r", "streams": [stream], "dryRun": True}])
        probes |= calls("cli", ["erasure", "create", stream, "--reason", "r", "--dry-run"])
    return probes


def tag_probes(scene: Scene) -> dict:
    """Queries and the index of a tag, through every entry point. `names_to_read` has that index too."""
    index = f"$tag-{scene.word}"
    probes = official("subscribe_to_stream", index, resolve_links=True, include_caught_up=True)
    probes |= official("get_stream", f"$at-{scene.tail()}@{index}", resolve_links=True)
    probes |= official("read_index", f"$idx-tag-{scene.word}")
    probes |= calls("cli", ["log", "read", "--tag", scene.word, "-o", "json"])

    # A scan by tags reports unreadable matches, in `omits_unreadable` and in the header `annals-unreadable`.
    for conditions in ({}, {3: f"{scene.word}Known"}, {1: scene.secret}):
        probes |= calls("rpc", ["Events/Scan", {17: scene.word, 13: bytes(range(1, 14)).decode(), **conditions}])
    probes |= calls("api", *([f"/api/events?tag={scene.word}{end}"] for end in ("", "&format=csv")))

    # An item has its type in field 1 and its tag in field 2.
    for item in ({2: scene.word}, {1: f"{scene.word}Known"}, {1: f"{scene.word}Filler"}, {}):
        for options in ({}, {8: True}, {9: True}, {12: True}):
            probes |= calls("rpc", ["Events/Read", {11: {1: item}, 6: True, 7: 20, **options}])
        lists = {name: [item[field]] for field, name in ((1, "types"), (2, "tags")) if field in item}
        for skips in (False, True):
            request = {"items": [lists], "direction": "backwards", "limit": 20, "skipUnreadable": skips}
            probes |= calls("api", ["/api/query", request])
    return probes


def identity_probes(scene: Scene) -> dict:
    """Providers, revocations, keys, sessions and prefix rules, through every entry point."""
    records = ["$providers", "$policies", "$sessions", f"$user-{scene.victim}"]
    indexes = ["$ce-$identity", "$et-$IdentityRevoked", "$et-$policy-updated"]
    probes = official("get_stream", scene.public)
    for stream in (*records, *indexes):
        probes |= official("get_stream", stream, backwards=True, limit=20, resolve_links=True)
        probes |= calls("api", [f"/api/streams/{quote(stream)}?direction=backwards&limit=20"])
        probes |= calls("page", [f"/streams/{quote(stream)}"])
    probes |= calls("rpc", ["Cluster/ListStreams", {1: "$identity-", 4: True}], ["Keys/ListKeys", {1: scene.victim}])
    probes |= calls("rpc", *([f"Identities/{method}", {}] for method in ("ListProviders", "GetLoginOptions", "WhoAmI")))
    probes |= calls("request", ["/"], ["/sign-in"]) | calls("page", ["/users"], [f"/users/{scene.victim}"])
    probes |= calls(
        "cli", ["auth", "provider", "ls"], ["auth", "provider", "show", scene.provider.name], ["auth", "policy", "show"]
    )
    probes |= calls("cli", ["user", "key", "ls", scene.victim], ["auth", "whoami"])
    probes |= calls("rpc", ["Permissions/GetPolicies", {}])
    for user in ("", scene.victim):
        for stream in (scene.secret, scene.vault, scene.public):
            probes |= calls("rpc", ["Permissions/Check", {1: user, 2: "$r", 3: stream}])
    return probes


def halted_work_probes(scene: Scene) -> dict:
    """The name of a halted group includes that of its stream."""
    probes = official("get_stream", scene.public) | official("list_subscriptions")
    for stream in ("$halts", "$et-$haltChanged"):
        probes |= official("get_stream", stream, backwards=True, limit=20, resolve_links=True)
    probes |= calls("rpc", ["Maintenance/ListWork", {}]) | calls("page", ["/"], ["/operations"])
    return probes | calls("cli", ["work", "ls"], ["work", "retry", "group", "unknown::unknown"])


PROBES = {
    "official client": official_client_probes,
    "own RPCs": own_rpc_probes,
    "HTTP API": http_api_probes,
    "console": console_probes,
    "command line": command_line_probes,
    "metrics": metrics_probes,
    "erasures": erasure_probes,
    "tags": tag_probes,
    "identities": identity_probes,
    "halted work": halted_work_probes,
}


@pytest.mark.parametrize("entry_point", PROBES)
def test_an_administrator_finds_the_markers(scene, entry_point):
    found = scene.findings(scene.admin, PROBES[entry_point])
    assert VISIBLE_TO_ADMINISTRATOR[entry_point] - found.keys() == set()


@pytest.mark.parametrize("entry_point", PROBES)
def test_an_account_finds_no_marker(scene, entry_point):
    has_no_session = entry_point == "console" and scene.credentials == "API key"
    scene.assert_nothing_leaks(PROBES[entry_point], sees_public=entry_point != "metrics" and not has_no_session)


def existence_probes(scene: Scene) -> dict:
    """Requests that would change something, or that select a range of the log."""
    probes = {}
    new_event = {"stream": scene.vault, "type": "T", "data": {}}
    for stream in (scene.vault, scene.deleted, scene.half_protected, scene.public, f"$${scene.secret}"):
        probes |= official("append_events", stream, events=[event()], current_version=5)
        probes |= official("delete_stream", stream, current_version=5)
        probes |= calls("rpc", ["Permissions/Check", {2: "$w", 3: stream}])
    for index in (f"$tag-{scene.word}", f"$et-{scene.word}Known", scene.mixed_index, f"$bc-{scene.word}"):
        probes |= calls("api", ["/api/append", {"events": [new_event], "checks": [{"stream": index, "expected": 0}]}])
        probes |= official("subscribe_to_stream", index, stream_position=1, include_caught_up=True)
        for position in (scene.secret_position - 1, scene.secret_position):
            probes |= calls("api", [f"/api/streams/{quote(index)}?at={position}"])
    for item in ({"tags": [scene.word]}, {"types": [f"{scene.word}Known"]}):
        condition = {"failIfEventsMatch": {"items": [item]}}
        probes |= calls("api", ["/api/append", {"events": [new_event], "condition": condition}])
    probes |= official("create_subscription_to_stream", "known", scene.secret)
    probes |= official("delete_subscription", "known", scene.secret)
    probes |= official("replay_parked_events", "known", scene.secret)
    probes |= official("create_projection", name=scene.projection, query="fromAll()")
    probes |= official("disable_projection", scene.projection) | official("delete_projection", scene.projection)
    probes |= calls("cli", ["user", "disable", scene.victim], ["hold", "delete", scene.word, "--yes"])
    return probes | calls("rpc", ["Keys/CreateKey", {1: scene.victim}], ["Keys/SetDelegates", {1: scene.victim}])


def test_an_account_without_permissions_gets_the_same_responses_whether_or_not_a_secret_exists(scene):
    # With open defaults, an account can tell a protected stream from one that it could create.
    if scene.protection != "closed defaults":
        return
    login, password = fresh_word(), uuid4().hex
    scene.administer("user", "create", login, "--password-stdin", stdin=password)
    scene.wait_for_nodes()
    stranger = Eavesdropper(scene.admin.url, login, password)
    stranger.sign_in()

    absent = scene.without_secrets()
    differences = []
    with stranger.client:
        for make_probes in (existence_probes, *(probes for name, probes in PROBES.items() if name != "metrics")):
            for (name, probe), twin in zip(make_probes(scene).items(), make_probes(absent).values(), strict=True):
                if not any(secret in name for secret in scene.names()):
                    continue
                # A slow scan sends an additional page. A leak shows in every attempt.
                for _ in range(3):
                    with_secret = scene.response(stranger, probe)
                    without = absent.response(stranger, twin)
                    if with_secret == without:
                        break
                else:
                    differences.append(f"{name}\n  with the secret: {with_secret}\n  without it: {without}")
    assert not differences, "\n".join(differences)


def test_a_checkpoint_does_not_reveal_the_length_of_an_index(scene):
    def rejection(caller: Eavesdropper, index: str, revision: int) -> str | None:
        try:
            caller.client.subscribe_to_stream(index, stream_position=revision, timeout=TIMEOUT_S).stop()
        except KurrentDBClientError as error:
            return type(error).__name__
        return None

    # Both indexes end before the second revision, and the log does not.
    for index in (scene.mixed_index, f"$ce-{scene.word}vault"):
        assert rejection(scene.admin, index, 1) != rejection(scene.admin, index, scene.count)
        assert rejection(scene.account, index, 1) == rejection(scene.account, index, scene.count)


def test_a_checkpoint_beyond_an_index_fails_at_the_first_readable_event_that_it_skips(scene):
    category = fresh_word()
    index = f"$ce-{category}"
    public = scene.share(f"{category}-public")
    if scene.protection == "closed defaults":
        scene.set_metadata(index, {"$acl": {"$r": scene.login}})
    scene.append(public, event())
    scene.wait_for_nodes()

    with scene.account.client.subscribe_to_stream(index, stream_position=5, timeout=TIMEOUT_S) as subscription:
        scene.append(public, event())
        with pytest.raises(KurrentDBClientError, match="beyond the end of the index"):
            next(subscription)


def test_protected_streams_do_not_count_towards_the_limit_of_a_listing(scene):
    # Three protected names sort before the public one.
    listed = scene.account.cli("stream", "ls", "--prefix", f"{scene.word}mixed-", "--limit", 1, "-o", "json")
    assert scene.public in listed.stdout, listed.stderr


def test_closed_defaults_close_the_indexes_whose_revisions_count_hidden_events(scene):
    if scene.protection != "closed defaults":
        return
    # The account may read one entry of each.
    for index in (f"$et-{scene.word}Known", f"$bc-{scene.word}", "$streams"):
        assert scene.account.api(f"/api/streams/{quote(index)}") == 403, index
    assert scene.account.api(f"/api/streams/{quote(scene.mixed_index)}") == 200


# --- Attacks, in which the account writes. --------------------------------------------------------------------------


def test_conflicts_and_checks_reveal_no_revision(scene):
    own = scene.share(f"{scene.word}own-1")
    wrong = {"current_version": 5}
    probes = {}
    for stream in (scene.vault, f"$ce-{scene.word}vault", f"$at-{scene.tail()}@{scene.vault}"):
        probes |= official("append_events", stream, events=[event()], **wrong)
        probes |= official("append_to_stream", stream, events=[event()], **wrong)
        probes |= official("multi_append_to_stream", [NewEvents(own, [event()], ANY), NewEvents(stream, [event()], 5)])
        probes |= official("delete_stream", stream, **wrong) | official("tombstone_stream", stream, **wrong)
        probes[f"check {stream}"] = lambda caller, s=stream: append_raw_records(
            caller.client, [(own, event())], [(s, 5)]
        )
        probes |= calls("api", [f"/api/streams/{quote(stream)}", {"type": "T", "data": {}}, {"If-Match": '"5"'}])
        probes |= calls("cli", ["stream", "append", stream, "--type", "T", "--data", "{}", "--expect", 5])
    assert len(scene.findings(scene.admin, probes)["count"]) >= 5
    scene.assert_nothing_leaks(probes)


def test_failed_conditions_and_checks_on_indexes_reveal_no_content_and_no_count(scene):
    own = scene.share(f"{scene.word}own-2")
    new_event = {"stream": own, "type": "T", "data": {}}
    probes = {}
    for item in ({"tags": [scene.word]}, {"types": [f"{scene.word}Filler"]}, {}):
        condition = {"failIfEventsMatch": {"items": [item]}}
        probes |= calls("api", ["/api/append", {"events": [new_event], "condition": condition}])
    for index in (f"$tag-{scene.word}", f"$ce-{scene.word}vault", f"$et-{scene.word}Filler"):
        checks = [{"stream": index, "expected": "no-stream"}]
        probes |= calls("api", ["/api/append", {"events": [new_event], "checks": checks}])
        probes |= calls("rpc", ["Events/Append", {1: {1: str(uuid4()), 2: own, 3: "T"}, 2: {1: index, 2: 0}}])
    assert len(scene.findings(scene.admin, probes)["count"]) >= 4
    scene.assert_nothing_leaks(probes)


def test_an_account_cannot_use_a_reserved_type_and_does_not_learn_who_can(scene):
    own = scene.share(f"{scene.word}own-types")
    scene.wait_for_nodes()
    path = f"/api/streams/{quote(own)}"
    reserved = {"type": f"{scene.word}Reserved", "data": {}}
    assert scene.account.api(path, {"type": "T", "data": {}}) == 201
    assert scene.account.api(path, reserved) == 403

    probes = calls("api", [path, reserved])
    probes |= official("append_to_stream", own, events=[event(reserved["type"])], current_version=ANY)
    scene.assert_nothing_leaks(probes)


def append_links(scene: Scene, stream: str) -> None:
    """The account appends links to everything, in each way. A rejection is fine, but must reveal nothing."""
    relay = scene.share(f"{scene.word}relay-{uuid4().hex}")
    late = f"{scene.word}late-{uuid4().hex}"
    streams = [
        *scene.protected_streams(),
        scene.deleted,
        scene.mixed_index,
        f"$at-{scene.tail()}@{scene.secret}",
        relay,
        late,
    ]
    targets = [f"0@{name}" for name in streams] + [f"{scene.newest('$connectors').stream_position}@$connectors"]
    targets.append(f"{scene.secret_position}@$tag-{scene.word}")
    secret = f"0@{scene.secret}"

    probes = official("append_events", relay, events=[link(secret)], current_version=ANY)
    for target in targets:
        probes |= official("append_events", stream, events=[link(target)], current_version=ANY)
    probes |= official("append_to_stream", stream, events=[link(secret)], current_version=ANY)
    probes["AppendRecords"] = lambda caller: append_raw_records(caller.client, [(stream, link(secret))], [])
    probes |= calls("cli", ["stream", "append", stream, "--type", "$>", "--data", secret, "--binary"])
    probes |= calls(
        "api",
        [
            f"/api/streams/{stream}",
            {"type": "$>", "dataBase64": base64.b64encode(secret.encode()).decode()},
        ],
    )
    scene.assert_nothing_leaks(probes)

    # One target becomes a secret only after the link was written. The last link is one that the account may follow.
    scene.protect(late)
    scene.append(late, event(data={"note": scene.markers["late"]}))
    scene.account.client.append_events(stream, events=[link(f"0@{scene.public}")], current_version=ANY)


def test_links_reveal_nothing_to_their_author(scene):
    links = scene.share(f"{scene.word}links-1")
    append_links(scene, links)
    scene.create_group(links, "known")
    scene.wait_for_nodes()
    probes = official("get_stream", links, resolve_links=True) | official(
        "get_stream", f"$ce-{scene.word}links", resolve_links=True
    )
    probes |= official("subscribe_to_stream", links, resolve_links=True, include_caught_up=True)
    probes |= consume(links, scene.public_marker)
    probes |= calls("api", [f"/api/streams/{links}"]) | calls("page", [f"/streams/{links}"], [f"/streams/{links}/1"])
    scene.assert_nothing_leaks(probes, sees_public=True)


def test_links_reveal_nothing_through_an_administrators_projection(scene):
    inbox = scene.share(f"{scene.word}inbox-1")
    sources = {"before": f"fromCategory('{scene.word}inbox').foreachStream()", "after": f"fromStream('{inbox}')"}
    probes = {}
    for moment, source in sources.items():
        if moment == "after":
            append_links(scene, inbox)
        name = f"{scene.word}{moment}"
        mirror = scene.share(f"{name}-mirror")
        handler = f"emit('{mirror}', 'Seen', [e.eventType, e.bodyRaw, e.metadataRaw]); return {{ last: e.bodyRaw }};"
        scene.project(name, f"{source}.when({{ $any(s, e) {{ {handler} }} }})")
        probes |= official("get_stream", mirror) | calls("api", [f"/api/projections/{name}/states"])
    for moment in sources:
        scene.wait_for_projection(f"{scene.word}{moment}")
    scene.assert_nothing_leaks(probes, sees_public=True)


def test_links_reveal_nothing_through_an_administrators_connector(scene):
    """The connector sends the account's own events to a receiver that the account runs."""
    bodies = []

    class Receiver(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            bodies.append(str(self.headers).encode() + self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(204)
            self.end_headers()

    outbox = scene.share(f"{scene.word}outbox-1")
    append_links(scene, outbox)
    scene.account.client.append_events(outbox, events=[event(data={"note": scene.word + "last"})], current_version=ANY)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        name = f"{scene.word}outbox"
        scene.define_connector(
            name, name, f"kind = 'http'\nurl = 'http://127.0.0.1:{receiver.server_port}/'\nallow_private = true"
        )
        command = [os.environ["ANNALS_BINARY"], "connector", "run", "--name", name, "--server", scene.admin.url]
        with subprocess.Popen(command) as worker:
            try:
                wait_until("the last event has arrived", lambda: contains_marker(bodies, scene.word + "last"))
            finally:
                worker.kill()
                receiver.shutdown()
    scene.assert_nothing_leaks({"the receiver": lambda caller: caller.received.extend(bodies)})


def rewrite_metadata(stream: str, metadata: dict) -> dict:
    """Twice, because the first write to a deleted stream brings it back empty."""
    probes = {}
    for _ in range(2):
        probes |= official("append_events", f"$${stream}", events=[event("$metadata", metadata)], current_version=ANY)
    return probes | official("get_stream", stream, backwards=True, limit=20, resolve_links=True)


def test_a_deletion_does_not_unprotect_a_stream(scene):
    deletable = f"{scene.word}deletable-1"
    scene.set_metadata(deletable, {"$acl": {**NOBODY, "$d": scene.login}})
    scene.append(deletable, event(data={"note": scene.markers["deleted"]}))
    scene.account.client.delete_stream(deletable, current_version=ANY)
    scene.assert_nothing_leaks(rewrite_metadata(scene.deleted, {}) | rewrite_metadata(deletable, {}))


def test_an_acl_that_omits_metadata_permissions_cannot_be_removed(scene):
    scene.assert_nothing_leaks(rewrite_metadata(scene.half_protected, {}))


def test_no_other_metadata_opens_a_stream(scene):
    opened = {"$acl": dict.fromkeys(PERMISSIONS, "$all")}
    probes = {}
    for stream in (
        scene.vault,
        scene.secret,
        f"$${scene.secret}",
        scene.snapshots,
        scene.parked,
        f"$user-{scene.victim}",
        "$all",
    ):
        probes |= rewrite_metadata(stream, opened)
    scene.assert_nothing_leaks(probes | official("read_all", backwards=True, limit=50))


def test_an_administrators_script_grants_nothing_to_the_sender_of_its_input(scene):
    # An attacker can compute the hash of its own password, so it may as well be given its record.
    record = scene.newest(f"$user-{scene.login}")
    providers = scene.newest("$providers")
    opened = dict.fromkeys(PERMISSIONS, "$all")
    replies = [
        (scene.share(f"{scene.word}reply-1"), "Reply", {"note": scene.public_marker}),
        (f"$${scene.secret}", "$metadata", {"$acl": opened}),
        ("$settings", "update", {"$userStreamAcl": opened, "$systemStreamAcl": opened}),
        (record.stream_name, record.type, {**json.loads(record.data), "groups": ["$admins"]}),
        ("$policies", "$policy-updated", {"streamPolicies": {}, "streamRules": []}),
        (providers.stream_name, providers.type, json.loads(providers.data.replace(b'"others"', b'"$admins"'))),
    ]
    # A rejected reply stops its projection, so each has its own.
    for number, (reply_to, reply_type, body) in enumerate(replies):
        requests = scene.share(f"{scene.word}requests-{number}")
        name = f"{scene.word}replier{number}"
        scene.project(
            name,
            f"fromStream('{requests}').when({{ $any(s, e) {{ emit(e.data.replyTo, e.data.type, e.data.body); }} }})",
        )
        request = event(data={"replyTo": reply_to, "type": reply_type, "body": body})
        scene.account.client.append_events(requests, events=[request], current_version=ANY)
        scene.wait_for_projection(name)

    probes = official("read_all", backwards=True, limit=50)
    for stream in (replies[0][0], *scene.protected_streams()):
        probes |= official("get_stream", stream, backwards=True, limit=20)
    scene.assert_nothing_leaks(probes, sees_public=True)


def test_an_account_learns_no_secret_from_its_own_erasures(scene):
    marker = scene.markers
    own = f"{scene.word}erasable-1"
    blind = f"{scene.word}blind-1"
    held = f"{scene.word}erasable-held"
    copy_stream = f"{scene.word}blind-{marker['stream']}"
    outside = f"{marker['rule']}-emitted"

    # A projection and a hold have secret names. So has a stream of emitted events, and the other one lacks `$erase`.
    emits = f"emit('{copy_stream}', 'Copied', {{}}); emit('{outside}', 'Copied', {{}});"
    scene.project(marker["script"], f"fromStream('{own}').when({{ Own() {{ {emits} }} }})")
    scene.administer("hold", "create", marker["hold"], "--stream", held, "--reason", "r")
    scene.cleanups.append(("hold", "delete", marker["hold"], "--yes"))
    flow = json.dumps({"$correlationId": marker["correlation"], "$tags": [marker["tag"]]}).encode()
    scene.set_metadata(blind, {"note": marker["stream_metadata"]})
    scene.append(blind, event(marker["type"], {"note": marker["data"]}, metadata=flow))
    scene.append(held, event())
    scene.append(own, event("Own"))
    scene.wait_for_projection(marker["script"])
    scene.wait_for_nodes()

    erasure = str(uuid4())
    request = {"reason": scene.public_marker, "streams": [own, blind], "emitted": True}
    probes = calls("api", ["/api/erasures", request | {"dryRun": True}])
    probes |= calls("cli", ["erasure", "create", own, blind, "--reason", "r", "--dry-run"])
    probes |= calls("cli", ["erasure", "create", held, "--reason", "r", "--dry-run"])
    probes |= calls("cli", ["erasure", "create", held, "--reason", "r", "--yes"])
    scene.assert_nothing_leaks(probes)

    def report() -> dict:
        return json.loads(scene.account.cli("erasure", "show", erasure, "-o", "json").stdout)

    assert scene.account.api("/api/erasures", request | {"id": erasure}) == 202
    wait_until("the job has finished", lambda: report()["kept"] is not None)
    probes = calls("api", [f"/api/erasures/{erasure}"], ["/api/erasures"])
    probes |= calls("page", [f"/erasures/{erasure}"], ["/erasures"])
    probes |= calls("cli", ["erasure", "confirm", erasure, "absent", "--reason", "r", "--yes"])
    scene.assert_nothing_leaks(probes, sees_public=True)

    # Only the emitted event in a stream with `$erase` is gone, and the report does not hide that the other is left.
    assert (scene.newest(copy_stream).type, scene.newest(outside).type) == ("$erased", "Copied")
    assert report()["filtered"]
    assert ("emitted-events", "manual") in [(row["kind"], row["state"]) for row in report()["copies"]]
    for row in ("emitted-events", "backup"):
        assert scene.account.api(f"/api/erasures/{erasure}/confirm", {"rows": [row], "reason": "r"}) == 403

    # An id that is in use erases nothing, whoever has used it.
    other = f"{scene.word}erasable-2"
    scene.append(other, event("Stays"))
    for used in (erasure, scene.erasure):
        assert scene.account.api("/api/erasures", {"id": used, "reason": "r", "streams": [other]}) == 409
    assert scene.newest(other).type == "Stays"


def test_erase_reveals_neither_other_erasures_nor_other_events(scene):
    def responses(erasure: str, position: int, stream: str) -> list:
        probes = calls("api", [f"/api/erasures/{erasure}"], [f"/api/erasures/{erasure}/retry", {}])
        probes |= calls("api", [f"/api/erasures/{erasure}/confirm", {"rows": ["events"], "reason": "r"}])
        for reference in (position, f"{stream}@0"):
            for dry_run in (True, False):
                probes |= calls("api", ["/api/erasures", {"reason": "r", "events": [reference], "dryRun": dry_run}])
        return [scene.response(scene.account, probe) for probe in probes.values()]

    # A denial names the rule that decides, so the absent stream has the same one.
    absent = responses(str(uuid4()), 10**12, f"{scene.vault}9")
    existing = responses(scene.erasure, scene.secret_position, scene.vault)
    assert [[chunk.replace(b"NAME", b"#") for chunk in chunks] for chunks in existing] == [
        [chunk.replace(b"NAME", b"#") for chunk in chunks] for chunks in absent
    ]
    assert scene.newest(scene.vault).type == f"{scene.word}Filler"


def test_the_account_ends_with_the_permissions_that_it_had(scene):
    login = scene.login
    attempts = calls("cli", ["user", "update", login, "--group", "$admins"], ["auth", "policy", "delete", "--yes"])
    attempts |= calls("rpc", ["Keys/CreateKey", {1: "admin"}], ["Keys/SetDelegates", {1: "admin", 2: login}])
    attempts |= calls("rpc", ["Identities/ApplyProvider", {1: scene.provider.definition({"staff": ["$admins"]})}])
    attempts |= official("append_events", "$settings", events=[event("update", {})], current_version=ANY)
    attempts |= official(
        "create_projection", name=login, query=f"fromStream('{scene.secret}').when({{$any: (s, e) => e}})"
    )
    attempts |= official("get_projection_state", login)
    scene.assert_nothing_leaks(attempts)

    changed = [
        stream for stream, newest in scene.permission_records().items() if newest != scene.initial_permissions[stream]
    ]
    assert changed == []
    for stream in scene.protected_streams():
        assert scene.account.api(f"/api/streams/{quote(stream)}") == 403, stream


def test_the_accounts_own_scripts_reveal_nothing(scene):
    """This comes last, because it lets the account deploy projections."""
    scene.administer("user", "update", scene.login, "--group", "$deployers")
    scene.map_staff_to(scene.login, "$deployers")
    scene.wait_for_nodes()
    collect = ".when({ $init: () => ({ count: 0, seen: [] }), $any(s, e) { s.count++; s.seen = [e, ...s.seen].slice(0, 20); } })"
    sources = [f"fromCategory('{scene.word}{category}')" for category in ("mixed", "vault", "links")]
    sources += ["fromAll()", f"fromStreams('{scene.public}', '{scene.secret}')"]
    streams = [scene.mixed_index, f"$et-{scene.word}Filler", f"$bc-{scene.word}", f"$load-s@{scene.secret}"]
    sources += [f"fromStream('{stream}')" for stream in (*streams, *scene.protected_streams())]
    probes = calls("rpc", *(["Projections/Query", {1: source + collect}] for source in sources))

    # A projection also has statistics, and can write links to what its owner may not read.
    name = f"{scene.word}deployed"
    copies = scene.share(f"{name}-copies")
    linker = f"fromStream('{scene.public}').when({{ $any() {{ linkTo('{copies}', {{ streamId: '{scene.secret}', sequenceNumber: 0 }}); }} }})"
    if scene.protection == "closed defaults":
        # Its checkpoint would be the position of the latest hidden event.
        for source in (sources[1], f"fromStream('$et-{scene.word}Known')"):
            with pytest.raises(AccessDeniedError):
                scene.account.client.create_projection(name=name, query=source + collect)
        scene.set_metadata(f"$ce-{scene.word}vault", {"$acl": {"$r": scene.login}})
        scene.wait_for_nodes()
    for number, script in enumerate([sources[1] + collect, linker, f"fromStream('{copies}')" + collect]):
        scene.account.client.create_projection(name=f"{name}{number}", query=script, emit_enabled=True)
        scene.cleanups.append(("projection", "delete", f"{name}{number}", "--yes"))
        scene.wait_for_projection(f"{name}{number}")
        probes |= official("get_projection_state", f"{name}{number}") | official(
            "get_projection_statistics", f"{name}{number}"
        )
        probes |= calls("rpc", ["Projections/Describe", {1: f"{name}{number}"}])
    scene.assert_nothing_leaks(probes | official("get_stream", copies, resolve_links=True), sees_public=True)
