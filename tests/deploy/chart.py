"""Tests what the Helm chart renders and what it rejects. tests/deploy/run starts it.

    python chart.py ROOT

`lookup` finds nothing without a cluster. The tests therefore use a copy of the chart in which it
reads the installed objects from a value. tests/kubernetes runs the chart itself.
"""

import base64
import json
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
import unittest
from pathlib import Path

import yaml

ROOT = Path(sys.argv.pop(1))
WORK = tempfile.TemporaryDirectory()
CHART = Path(WORK.name) / "annals"
EVERYTHING = ROOT / "tests/deploy/values/everything.yaml"

NO_TLS = "tls.mode=disabled"
RESTORE = "restore.enabled=true,bootstrap=false,restore.source=s3://b"
EXTERNAL = "externalAccess.hostnames={e.example.net},externalAccess.service.enabled=true"
TOKENS = "auth.kubernetes.enabled=true,auth.kubernetes.serviceAccounts.shop/api={sales}"

# Every value that names something, and the features that render it.
NAMES = """
nameOverride: NAME
imagePullSecrets: [{ name: NAME }]
serviceAccount: { name: NAME }
priorityClassName: NAME
persistence: { storageClass: NAME }
tls: { mode: existingSecret, existingSecret: NAME, public: { existingSecret: NAME } }
auth:
  admin: { existingSecret: NAME, passwordKey: NAME }
  users: [{ login: NAME, existingSecret: NAME, passwordKey: NAME }]
  deletedProviders: [NAME]
externalAccess:
  hostnames: [NAME]
  service: { enabled: true, loadBalancerClass: NAME }
  ingress: { enabled: true, className: NAME }
  gateway: { enabled: true, parentRefs: [{ name: NAME }] }
readReplicas: { count: 1, persistence: { storageClass: NAME } }
backup: { enabled: true, existingSecret: NAME, account: { existingSecret: NAME } }
bootstrap: false
restore: { enabled: true, existingSecret: NAME, backupId: NAME }
connectors:
  enabled: true
  account: { existingSecret: NAME }
  filesSecret: NAME
  envSecret: NAME
  s3Buckets: [NAME]
  extraArgs: [NAME]
sql:
  enabled: true
  config: { log: NAME }
  tls: { existingSecret: sql }
  priorityClassName: NAME
monitoring:
  cluster: NAME
  podMonitor: { enabled: true, basicAuthSecret: NAME }
"""


def setUpModule():
    shutil.copytree(ROOT / "deploy/helm/annals", CHART)
    for template in (CHART / "templates").rglob("*.yaml"):
        stub = r"(index (index $.Values.global.installed \1 \2) \3 \4 | default dict)"
        text = re.sub(r'lookup ("\S+") ("\w+") (\S+) (\(printf [^)]*\)|[.$\w]+)', stub, template.read_text())
        template.write_text(text)


def helm(settings="", installed=(), release="annals", namespace="annals", values=None):
    """Runs `helm template`. `settings` is the argument of --set, and `installed` is what `lookup` finds."""
    kinds = {"v1": ["ConfigMap", "Secret", "PersistentVolumeClaim"], "apps/v1": ["StatefulSet"], "batch/v1": ["Job"]}
    cluster = {version: {kind: {namespace: {}} for kind in names} for version, names in kinds.items()}
    for item in installed:
        cluster[item["apiVersion"]][item["kind"]][namespace][item["metadata"]["name"]] = item

    command = ["helm", "template", release, CHART, f"--namespace={namespace}", "--values=-"]
    if values:
        command.append(f"--values={values}")
    if settings:
        command.append(f"--set={settings}")
    stdin = json.dumps({"global": {"installed": cluster}})
    return subprocess.run(command, input=stdin, capture_output=True, encoding="utf-8", check=False)


class StrictLoader(yaml.CSafeLoader):
    """Rejects a duplicate key, as Kustomize and strict field validation do."""

    def construct_mapping(self, node, deep=False):
        keys = [key.value for key, _ in node.value]
        assert len(keys) == len(set(keys)), f"a key occurs twice: {keys}"
        return super().construct_mapping(node, deep)


def render(*arguments, **keywords):
    """Returns the objects that `helm` renders."""
    result = helm(*arguments, **keywords)
    assert result.returncode == 0, result.stderr
    return [item for item in yaml.load_all(result.stdout, StrictLoader) if item]


def install(settings=""):
    """Returns the objects that `lookup` would find after an installation with these settings."""
    kinds = ("ConfigMap", "Secret", "PersistentVolumeClaim", "StatefulSet", "Job")
    return [item for item in render(settings) if item["kind"] in kinds]


def claim(ordinal):
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": f"data-annals-{ordinal}"}}


def find(objects, kind, name):
    [item] = [item for item in objects if (item["kind"], item["metadata"]["name"]) == (kind, name)]
    return item


def pod(item):
    """Returns the pod or the pod template of an object, or None."""
    if item["kind"] == "Pod":
        return item
    spec = item.get("spec", {})
    return spec.get("jobTemplate", {"spec": spec})["spec"].get("template")


def environment(item):
    return {entry["name"]: entry.get("value") for entry in pod(item)["spec"]["containers"][0]["env"]}


class Rejections(unittest.TestCase):
    def test_each_check_rejects_its_values(self):
        running = install()
        restoring = install(RESTORE)
        cases = [
            ("replicaCount=2", [], "must be 1, 3 or 5"),
            ("replicaCount=0", [], "set stopped=true"),
            ("config.listen=x", [], "Remove listen from config"),
            ("readReplicas.config.replica=false", [], "Remove replica from config"),
            ("extraEnv[0].name=ANNALS_INSECURE", [], "from extraEnv"),
            ("extraEnv[0].name=ANNALS_LOG_FORMAT", [], "already set"),
            ("readReplicas.count=1,readReplicas.config.log=a,extraEnv[0].name=ANNALS_LOG", [], "already set"),
            ("backup.extraEnv[0].name=ANNALS_URL", [], "from backup.extraEnv"),
            ("connectors.extraEnv[0].name=ANNALS_URL", [], "from connectors.extraEnv"),
            (r"commonLabels.app\.kubernetes\.io/name=a", [], "from commonLabels"),
            (r"podLabels.app\.kubernetes\.io/component=a", [], "from podLabels"),
            (r"connectors.podLabels.app\.kubernetes\.io/instance=a", [], "from connectors.podLabels"),
            ("podAnnotations.annals/users=a", [], "from podAnnotations"),
            ("tls.mode=existingSecret", [], "Set both"),
            ("tls.existingSecret=s", [], "Set both"),
            (f"{NO_TLS},auth.users[0].login=a", [], "Accounts need TLS"),
            ("auth.users[0].login=admin", [], "declared twice"),
            ("auth.users[0].login=Ann", [], "name of a Secret"),
            ("auth.users[0].login=a,auth.users[0].apiKeys={k}", [], "either a password"),
            ("auth.users[0].login=a,auth.users[0].service=true,auth.users[0].passwordKey=k", [], "either a password"),
            (f"{NO_TLS},{TOKENS}", [], "Providers and policies need TLS"),
            ("auth.kubernetes.enabled=true", [], "Set auth.kubernetes.serviceAccounts"),
            (f"{TOKENS},auth.providers.k8s=a", [], "provider k8s is declared twice"),
            ("auth.providers.corp=name = 'other'", [], 'name = "corp"'),
            (f"{TOKENS},auth.deletedProviders={{k8s}}", [], "both declared and deleted"),
            ("", install(TOKENS), "would keep their access"),
            ("tls.public.existingSecret=s,tls.public.issuerRef.name=i", [], "only one of tls.public"),
            (f"{NO_TLS},tls.public.existingSecret=s", [], "public certificate needs TLS"),
            (f"{NO_TLS},{EXTERNAL}", [], "allowInsecure=true"),
            (f"{NO_TLS},externalAccess.allowInsecure=true,externalAccess.gateway.enabled=true", [], "TLSRoute needs"),
            ("externalAccess.service.enabled=true", [], "Set externalAccess.hostnames"),
            (f"{EXTERNAL},externalAccess.gateway.enabled=true", [], "parentRefs"),
            (f"{EXTERNAL},config.requires_leader=redirect", [], "cannot follow a redirect"),
            ("backup.enabled=true", [], "Set backup.destination"),
            ("backup.enabled=true,backup.destination=/tmp/b", [], "would be lost"),
            ("backup.enabled=true,backup.destination=s3://b,backup.account.create=false", [], "ANNALS_URL"),
            ("connectors.enabled=true,connectors.account.create=false", [], "ANNALS_URL"),
            ("sql.enabled=true,config.sql_address=a:1", [], "Remove sql_address"),
            ("sql.enabled=true,sql.config.listen=a", [], "from sql.config"),
            ("sql.enabled=true,tls.mode=existingSecret,tls.existingSecret=s", [], "set sql.tls.existingSecret"),
            (f"{NO_TLS},sql.enabled=true,sql.tls.existingSecret=s", [], "certificate for SQL needs TLS"),
            ("sql.enabled=true,sql.tls.existingSecret=annals-node", [], "a certificate of its own"),
            ("restore.enabled=true,restore.source=s3://b", [], "needs bootstrap=false"),
            ("restore.enabled=true,bootstrap=false", [], "Set restore.source"),
            (f"{RESTORE},restore.toTime=2026-01-01T12:00:00Z,restore.toPosition=0", [], "only one of restore"),
            ("restore.toPosition=7", [], "old target"),
            ("restore.ignoreLaterErasures=true", [], "bring back erased data"),
            (NO_TLS, running, "needs a full stop"),
            ("", install(NO_TLS), "needs a full stop"),
            ("tls.clusterName=other", running, "needs a full stop"),
            ("replicaCount=1", install("stopped=true"), "stopped cluster cannot remove voters"),
            ("replicaCount=5", [*running, claim(2), claim(4)], "delete pvc data-annals-4."),
            (RESTORE, [*running, claim(1)], "never overwrites data"),
            ("bootstrap=false", restoring, "has not completed"),
        ]
        reached = set()
        for settings, installed, message in cases:
            with self.subTest(settings):
                result = helm(settings, installed)
                self.assertNotEqual(result.returncode, 0)
                self.assertIn(message, result.stderr)
                reached.add(int(re.search(r"checks\.yaml:(\d+)", result.stderr)[1]))

        lines = (CHART / "templates/checks.yaml").read_text().splitlines()
        checks = {number for number, line in enumerate(lines, start=1) if "{{- fail " in line}
        self.assertEqual(reached, checks, "the lines of checks.yaml that were reached")

    def test_the_schema_rejects_unknown_keys_and_values(self):
        for settings in ["replicas=3", "tls.mode=on", "backup.enable=true", "config.Log=debug", "stopped=yes"]:
            with self.subTest(settings):
                self.assertIn("specifications of the schema", helm(settings).stderr)

    def test_the_documented_procedures_are_accepted(self):
        render("stopped=false", install(f"{NO_TLS},stopped=true"))
        render("replicaCount=5", [*install(), claim(0), claim(1), claim(2)])

        render("auth.deletedProviders={k8s}", install(TOKENS))

        restoring = install(RESTORE)
        render(RESTORE, restoring)
        find(restoring, "Job", "annals-restore")["status"] = {"succeeded": 1}
        render("bootstrap=false", restoring)


class Changes(unittest.TestCase):
    def test_scaling_and_stopping_restart_no_pod(self):
        template = pod(find(render(), "StatefulSet", "annals"))
        for settings in ["replicaCount=1", "replicaCount=5", "stopped=true", "readReplicas.count=1", RESTORE]:
            with self.subTest(settings):
                self.assertEqual(pod(find(render(settings), "StatefulSet", "annals")), template)

    def test_options_and_accounts_are_in_the_pod_template(self):
        template = pod(find(render("auth.users[0].login=a"), "StatefulSet", "annals"))
        for change in ["config.log=debug", "auth.users[0].disabled=true"]:
            with self.subTest(change):
                changed = render(f"auth.users[0].login=a,{change}")
                self.assertNotEqual(pod(find(changed, "StatefulSet", "annals")), template)

    def test_a_new_cluster_needs_all_voters(self):
        for settings, expected in [
            ("replicaCount=1", "1"),
            ("replicaCount=5", "5"),
            ("stopped=true", "3"),
            (RESTORE, "0"),
        ]:
            membership = find(render(settings), "ConfigMap", "annals-membership")
            self.assertEqual(membership["data"]["BOOTSTRAP_EXPECT"], expected)

    def test_the_hook_of_any_revision_contacts_the_cluster_only_to_scale_down(self):
        revisions = {voters: render(f"replicaCount={voters}") for voters in (1, 3, 5)}
        for target in (1, 3):
            job = find(revisions[target], "Job", "annals-scale-down")
            self.assertEqual(job["metadata"]["annotations"]["helm.sh/hook"], "pre-upgrade,pre-rollback")
            variable, *arguments = pod(job)["spec"]["containers"][0]["args"]
            self.assertEqual(arguments[:2], ["scale", str(target)])

            for current, objects in revisions.items():
                command = find(objects, "ConfigMap", "annals-membership")["data"][variable.strip("$()")]
                self.assertEqual(command, "cluster" if current > target else "--version")

    def test_an_upgrade_waits_for_the_hook_only_to_scale_down(self):
        for before, events in [("replicaCount=3", "pre-rollback"), ("replicaCount=5", "pre-upgrade,pre-rollback")]:
            job = find(render("", install(before)), "Job", "annals-scale-down")
            self.assertEqual(job["metadata"]["annotations"]["helm.sh/hook"], events)

    def test_a_password_is_generated_once(self):
        first = install()
        password = find(first, "Secret", "annals-admin")["data"]
        self.assertEqual(find(render("", first), "Secret", "annals-admin")["data"], password)
        self.assertNotEqual(find(render(), "Secret", "annals-admin")["data"], password)


class Identity(unittest.TestCase):
    def test_the_hook_applies_policies_before_providers(self):
        objects = render(values=EVERYTHING)
        spec = pod(find(objects, "Job", "annals-auth"))["spec"]
        commands = [" ".join(container["args"]) for container in spec["initContainers"] + spec["containers"]]
        expected = [
            "auth provider delete former --if-exists --yes",
            "auth policy apply /etc/annals/definitions/policies.json",
            "auth provider apply /etc/annals/definitions/corp.toml",
            "auth provider apply /etc/annals/definitions/k8s.toml",
        ]
        self.assertEqual(commands, expected)

        files = find(objects, "ConfigMap", "annals-auth")["data"]
        values = yaml.safe_load(EVERYTHING.read_text())["auth"]
        self.assertEqual(json.loads(files["policies.json"]), values["policies"])
        self.assertEqual(files["corp.toml"], values["providers"]["corp"])

    def test_the_hook_does_not_wait_for_a_stopped_cluster(self):
        for settings in ["stopped=true", RESTORE]:
            jobs = [item["metadata"]["name"] for item in render(f"{TOKENS},{settings}") if item["kind"] == "Job"]
            self.assertNotIn("annals-auth", jobs)

    def test_all_nodes_have_the_files_that_the_kubernetes_provider_names(self):
        objects = render(f"{TOKENS},readReplicas.count=1")
        provider = tomllib.loads(find(objects, "ConfigMap", "annals-auth")["data"]["k8s.toml"])
        self.assertEqual(provider["subjects"], {"system:serviceaccount:shop:api": ["sales"]})

        for name in ["annals", "annals-replica"]:
            nodes = find(objects, "StatefulSet", name)
            spec = pod(nodes)["spec"]
            [mount] = [mount for mount in spec["containers"][0]["volumeMounts"] if mount["name"] == "auth"]
            self.assertEqual(mount["mountPath"], environment(nodes)["ANNALS_AUTH_SECRETS_DIR"])
            [[token, ca]] = [volume["projected"]["sources"] for volume in spec["volumes"] if volume["name"] == "auth"]
            self.assertEqual(token["serviceAccountToken"]["path"], provider["oidc"]["jwks_token_file"])
            self.assertEqual(ca["configMap"]["items"][0]["path"], provider["oidc"]["ca_file"])

    def test_mappings_and_policies_restart_no_pod(self):
        changed = f"{TOKENS},auth.kubernetes.serviceAccounts.a/b={{c}},auth.policies.streamRules[0].startsWith=a"
        self.assertEqual(
            pod(find(render(changed), "StatefulSet", "annals")), pod(find(render(TOKENS), "StatefulSet", "annals"))
        )

    def test_a_new_api_key_is_generated_beside_the_old_one(self):
        service = "auth.users[0].login=billing,auth.users[0].service=true"
        first = install(service)
        second = render(f"{service},auth.users[0].apiKeys={{key,next}}", first)
        keys = find(second, "Secret", "annals-user-billing")["data"]
        self.assertEqual(keys["key"], find(first, "Secret", "annals-user-billing")["data"]["key"])
        self.assertNotEqual(keys["next"], keys["key"])
        self.assertRegex(base64.b64decode(keys["next"]), rb"^annals_[0-9a-f]{16}_[0-9a-f]{64}$")

        voter = pod(find(second, "StatefulSet", "annals"))
        [_admin, billing] = tomllib.loads(voter["metadata"]["annotations"]["annals/users"])["user"]
        [users] = [volume for volume in voter["spec"]["volumes"] if volume["name"] == "users"]
        mounted = [f"/etc/annals/users/{item['path']}" for item in users["projected"]["sources"][-1]["secret"]["items"]]
        self.assertEqual(billing, {"login": "billing", "service": True, "key_files": mounted, "groups": []})
        self.assertEqual(len(mounted), 2)


class Objects(unittest.TestCase):
    def test_values_keep_their_text(self):
        values = Path(WORK.name) / "text.yaml"
        values.write_text(
            "config: {memory_bytes: 1000000000, allowed_hosts: [a], console_enabled: false, console_name: $(A)}"
        )
        variables = environment(find(render(values=values), "StatefulSet", "annals"))
        self.assertEqual(variables["ANNALS_MEMORY_BYTES"], "1000000000")
        self.assertEqual(variables["ANNALS_ALLOWED_HOSTS"], '["a"]')
        self.assertEqual(variables["ANNALS_CONSOLE_ENABLED"], "false")
        self.assertEqual(variables["ANNALS_CONSOLE_NAME"], "$$(A)")

        restore = render(values=ROOT / "tests/deploy/values/existing-secrets.yaml")
        arguments = pod(find(restore, "Job", "annals-restore"))["spec"]["containers"][0]["args"]
        self.assertIn("--to-position=10000000000", arguments)

    def test_a_name_that_looks_like_another_type_stays_a_string(self):
        def render_with(name, has_prefix):
            values = yaml.safe_load(NAMES.replace("NAME", json.dumps(name)))
            if has_prefix:
                values["fullnameOverride"] = name
            file = Path(WORK.name) / "names.json"
            file.write_text(json.dumps(values))
            return json.dumps(render(namespace=name, values=file))

        # A prefix that starts with a digit is replaced, so only a word can be the whole name of an object.
        for name, has_prefix in [("123", False), ("no", True), ("null", True)]:
            with self.subTest(name):
                expected = render_with("ordinary", has_prefix).replace("ordinary", name)
                self.assertEqual(json.loads(render_with(name, has_prefix)), json.loads(expected))

    def test_the_most_specific_label_replaces_the_others(self):
        settings = [
            r"commonLabels.app\.kubernetes\.io/part-of=shop",
            r"commonLabels.app\.kubernetes\.io/version=v",
            "commonLabels.team=all",
            "podLabels.team=nodes",
            "connectors.podLabels.team=",
        ]
        objects = render(",".join(settings), values=EVERYTHING)
        for item in objects:
            labels = item["metadata"]["labels"]
            self.assertEqual(labels["app.kubernetes.io/part-of"], "shop")
            self.assertEqual(labels["app.kubernetes.io/version"], "v")
            self.assertEqual(labels["team"], "all")

        for kind, name, team in [
            ("StatefulSet", "annals", "nodes"),
            ("StatefulSet", "annals-replica", "nodes"),
            ("Deployment", "annals-connector", ""),
            ("CronJob", "annals-backup", "all"),
        ]:
            self.assertEqual(pod(find(objects, kind, name))["metadata"]["labels"]["team"], team)

    def test_labels_and_annotations_can_be_cleared(self):
        cleared = "commonLabels=null,podLabels=null,podAnnotations=null,connectors.podLabels=null"
        render(cleared, values=EVERYTHING)

    def test_releases_in_one_namespace_have_valid_names_and_share_nothing(self):
        names = set()
        releases = [
            render(release=name, values=EVERYTHING) for name in ["annals", "1.b", "x" * 52 + "a", "x" * 52 + "b"]
        ]
        for objects in releases:
            foreign_pods = [pod(item) for other in releases if other is not objects for item in other if pod(item)]
            for item in objects:
                kind = item["kind"]
                name = item["metadata"]["name"]
                self.assertRegex(name, r"^[a-z][-a-z0-9]*[a-z0-9]$")
                self.assertLessEqual(
                    len(name), {"CronJob": 52, "StatefulSet": 52, "Service": 63, "Job": 63}.get(kind, 253)
                )
                self.assertNotIn((kind, name), names)
                names.add((kind, name))

                spec = item.get("spec", {})
                selector = spec.get("selector") or spec.get("podSelector")
                if selector:
                    labels = selector.get("matchLabels", selector).items()
                    for foreign in foreign_pods:
                        self.assertFalse(labels <= foreign["metadata"]["labels"].items(), f"{kind} {name}")

    def test_the_certificate_follows_the_release(self):
        objects = render("clusterDomain=k.example", release="shop", namespace="prod", values=EVERYTHING)
        certificate = find(objects, "Certificate", "shop-annals-node")["spec"]
        cluster = environment(find(objects, "StatefulSet", "shop-annals"))["ANNALS_CLUSTER_NAME"]
        self.assertEqual(cluster, "shop-annals.prod")
        self.assertIn(f"annals://{cluster}/node/*.shop-annals-headless.prod.svc.k.example", certificate["uris"])
        self.assertIn("shop-annals-discovery.prod.svc", certificate["dnsNames"])

        # A node would otherwise never present the public certificate.
        self.assertNotIn("events.example.net", certificate["dnsNames"])
        self.assertIn("e.example.net", find(render(EXTERNAL), "Certificate", "annals-node")["spec"]["dnsNames"])

    def test_backups_and_workers_cannot_read_the_key_of_the_nodes(self):
        objects = render(values=EVERYTHING)
        for kind, name in [("CronJob", "annals-backup"), ("Deployment", "annals-connector")]:
            [volume] = [
                volume for volume in pod(find(objects, kind, name))["spec"]["volumes"] if volume["name"] == "tls"
            ]
            keys = [item["key"] for source in volume["projected"]["sources"] for item in source["secret"]["items"]]
            self.assertEqual(keys, ["ca.crt", "password"])

    def test_all_nodes_get_the_keys_of_the_archive_and_a_restore_prefers_it(self):
        def container(objects, kind, name):
            return pod(find(objects, kind, name))["spec"]["containers"][0]

        keys = [{"secretRef": {"name": "s3-archive"}}]
        objects = render(values=EVERYTHING)
        for name in "annals", "annals-replica":
            self.assertEqual(environment(find(objects, "StatefulSet", name))["ANNALS_ARCHIVE"], "s3://archive/annals")
            self.assertEqual(container(objects, "StatefulSet", name)["envFrom"], keys)

        restore = "restore.enabled=true,bootstrap=false,config.archive_local_days=0"
        job = container(render(restore, values=EVERYTHING), "Job", "annals-restore")
        self.assertIn("s3://archive/annals", job["args"])
        self.assertIn("--archive-local-days=0", job["args"])
        self.assertEqual(job["envFrom"], keys)
        job = container(
            render(f"{restore},restore.source=s3://backups/annals", values=EVERYTHING), "Job", "annals-restore"
        )
        self.assertEqual(job["envFrom"], [{"secretRef": {"name": "s3"}}])
        self.assertNotIn("--archive-local-days=0", job["args"])

    def test_sql_has_a_certificate_of_its_own_for_the_address_that_nodes_use(self):
        objects = render(release="shop", namespace="prod", values=EVERYTHING)
        certificate = find(objects, "Certificate", "shop-annals-sql")["spec"]
        self.assertEqual(
            certificate["issuerRef"], find(objects, "Certificate", "shop-annals-node")["spec"]["issuerRef"]
        )
        self.assertNotIn("client auth", certificate["usages"])
        self.assertFalse({"uris", "commonName"} & set(certificate))

        [port] = find(objects, "Service", "shop-annals-sql")["spec"]["ports"]
        for name in ["shop-annals", "shop-annals-replica"]:
            address = environment(find(objects, "StatefulSet", name))["ANNALS_SQL_ADDRESS"]
            self.assertEqual(
                address.replace("$(POD_NAMESPACE)", "prod"), f"{certificate['dnsNames'][0]}:{port['port']}"
            )

        volumes = pod(find(objects, "Deployment", "shop-annals-sql"))["spec"]["volumes"]
        [sources] = [volume["projected"]["sources"] for volume in volumes if volume["name"] == "tls"]
        keys = [(source["secret"]["name"], item["key"]) for source in sources for item in source["secret"]["items"]]
        own = certificate["secretName"]
        self.assertNotEqual(own, "shop-annals-node")
        self.assertEqual(keys, [("shop-annals-node", "ca.crt"), (own, "tls.crt"), (own, "tls.key")])

    def test_sql_is_a_proxy_if_the_chart_issues_the_certificates(self):
        objects = render("sql.enabled=true,tls.clusterName=prod")
        certificate = find(objects, "Certificate", "annals-sql-proxy")["spec"]
        self.assertEqual(certificate["uris"], ["annals://prod/user/$proxy"])
        deployment = find(objects, "Deployment", "annals-sql")
        self.assertIn("userCertFile=", environment(deployment)["ANNALS_SQL_SERVER"])
        [volume] = [volume for volume in pod(deployment)["spec"]["volumes"] if volume["name"] == "proxy"]
        self.assertEqual(volume["secret"]["secretName"], certificate["secretName"])

        without_tls = find(render(f"{NO_TLS},sql.enabled=true"), "Deployment", "annals-sql")
        self.assertNotIn("userCertFile=", environment(without_tls)["ANNALS_SQL_SERVER"])

    def test_the_sql_port_is_never_open_to_all_addresses(self):
        # An ingress rule without peers would allow everyone.
        objects = render("sql.enabled=true,networkPolicy.clientsFrom=null,networkPolicy.monitoringFrom=null")
        [rule] = find(objects, "NetworkPolicy", "annals-sql")["spec"]["ingress"]
        nodes = find(objects, "NetworkPolicy", "annals-to-sql")["spec"]["podSelector"]
        self.assertEqual(rule, {"ports": [{"port": 5433}], "from": [{"podSelector": nodes}]})

    def test_the_manifests_keep_their_immutable_fields(self):
        labels = {
            "app.kubernetes.io/name": "annals",
            "app.kubernetes.io/instance": "annals",
            "app.kubernetes.io/component": "voter",
        }
        for overlay, size in [("dev", "1Gi"), ("ha", "10Gi"), ("ha-tls", "10Gi")]:
            text = (ROOT / f"deploy/k8s/dist/annals-{overlay}.yaml").read_text(encoding="utf-8")
            spec = find(list(yaml.load_all(text, yaml.CSafeLoader)), "StatefulSet", "annals")["spec"]
            volume = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
            self.assertEqual(spec["selector"], {"matchLabels": labels})
            self.assertEqual(
                spec["volumeClaimTemplates"], [{"metadata": {"name": "data", "labels": labels}, "spec": volume}]
            )
            self.assertEqual((spec["serviceName"], spec["podManagementPolicy"]), ("annals-headless", "Parallel"))


if __name__ == "__main__":
    unittest.main()
