"""A stand-in for the Prometheus operator. It configures a real Prometheus from PodMonitors and PrometheusRules.

Like the operator, it sets the labels `namespace`, `pod`, `container` and `job`, and leaves `instance`
as the pod's address. A field that it does not implement is an error, so nothing is ignored silently.
"""

import re
import urllib.parse
import urllib.request

import yaml

from . import kube
from .cert_manager import secret_value
from .layout import world_directory
from .processes import start_daemon
from .prometheus import ADDRESS
from .waiting import require

MONITOR_FIELDS = {"selector", "namespaceSelector", "podMetricsEndpoints", "podTargetLabels", "jobLabel"}

# Fields of an endpoint that Prometheus has under another name.
RENAMED_FIELDS = {
    "interval": "scrape_interval",
    "scrapeTimeout": "scrape_timeout",
    "path": "metrics_path",
    "scheme": "scheme",
    "params": "params",
    "honorLabels": "honor_labels",
}
ENDPOINT_FIELDS = {
    *RENAMED_FIELDS,
    "port",
    "tlsConfig",
    "basicAuth",
    "relabelings",
    "metricRelabelings",
    "filterRunning",
}


class PrometheusOperator:
    def __init__(self):
        self._directory = world_directory() / "prometheus"
        self._directory.mkdir()
        self._loaded = self._render([], [])
        self._write(self._loaded)
        start_daemon(
            "prometheus",
            "prometheus",
            f"--config.file={self._directory / 'prometheus.yml'}",
            f"--storage.tsdb.path={self._directory / 'data'}",
            f"--web.listen-address={ADDRESS}",
            "--web.enable-lifecycle",
            "--web.enable-admin-api",
        )

    def reconcile(self):
        files = self._render(kube.items("podmonitors"), kube.items("prometheusrules"))
        if files != self._loaded:
            self._write(files)
            urllib.request.urlopen(f"http://{ADDRESS}/-/reload", data=b"", timeout=60).close()
            self._loaded = files

    def _write(self, files):
        for path in self._directory.glob("*.rules"):
            path.unlink()
        for name, content in files.items():
            (self._directory / name).write_text(content if isinstance(content, str) else yaml.safe_dump(content))

    def _render(self, monitors, rules):
        """The content of each configuration file, by its name."""
        files = {f"{rule['metadata']['namespace']}-{rule['metadata']['name']}.rules": rule["spec"] for rule in rules}
        jobs = []
        for monitor in monitors:
            for index in range(len(monitor["spec"]["podMetricsEndpoints"])):
                try:
                    jobs.append(_job(monitor, index, files))
                except kube.NotFound:
                    continue  # The operator, too, skips a monitor until its Secrets exist.

        files["prometheus.yml"] = {
            "global": {"scrape_interval": "30s", "evaluation_interval": "15s"},
            "rule_files": ["*.rules"],
            "scrape_configs": jobs,
        }
        return files


def forget_series():
    """Deletes all samples, so that a new installation is not mistaken for an earlier one of the same name."""
    matcher = urllib.parse.urlencode({"match[]": '{__name__=~".+"}'})
    urllib.request.urlopen(f"http://{ADDRESS}/api/v1/admin/tsdb/delete_series?{matcher}", data=b"", timeout=60).close()


def _job(monitor, index, files):
    """The scrape configuration of one endpoint. The Secrets that it needs are added to `files`."""
    namespace = monitor["metadata"]["namespace"]
    name = monitor["metadata"]["name"]
    spec = monitor["spec"]
    endpoint = spec["podMetricsEndpoints"][index]
    unknown = (set(spec) - MONITOR_FIELDS) | (set(endpoint) - ENDPOINT_FIELDS)
    require(not unknown, f"the PodMonitor {namespace}/{name} has fields that are not implemented: {unknown}")

    def secret_file(reference):
        secret = kube.request("GET", f"/api/v1/namespaces/{namespace}/secrets/{reference['name']}")
        file_name = f"secret_{namespace}_{reference['name']}_{reference['key']}"
        files[file_name] = secret_value(secret, reference["key"]).decode()
        return file_name

    discovery = {"role": "pod", "kubeconfig_file": str(world_directory() / "kubeconfig")}
    namespaces = spec.get("namespaceSelector", {})
    if not namespaces.get("any"):
        discovery["namespaces"] = {"names": namespaces.get("matchNames", [namespace])}

    job = {RENAMED_FIELDS[field]: value for field, value in endpoint.items() if field in RENAMED_FIELDS}
    job["job_name"] = f"podMonitor/{namespace}/{name}/{index}"
    job["kubernetes_sd_configs"] = [discovery]
    job["relabel_configs"] = [
        *_selection(spec["selector"], endpoint),
        *_target_labels(spec, f"{namespace}/{name}"),
        *map(_relabeling, endpoint.get("relabelings", [])),
    ]
    job["metric_relabel_configs"] = list(map(_relabeling, endpoint.get("metricRelabelings", [])))

    if tls := endpoint.get("tlsConfig"):
        job["tls_config"] = {
            "server_name": tls.get("serverName", ""),
            "insecure_skip_verify": tls.get("insecureSkipVerify", False),
        }
        for field in ("ca", "cert"):
            if field in tls:
                job["tls_config"][f"{field}_file"] = secret_file(tls[field]["secret"])
        if "keySecret" in tls:
            job["tls_config"]["key_file"] = secret_file(tls["keySecret"])

    if account := endpoint.get("basicAuth"):
        login = files[secret_file(account["username"])]
        job["basic_auth"] = {"username": login, "password_file": secret_file(account["password"])}
    return job


def _selection(selector, endpoint):
    """The rules that keep only the selected pods, and only the endpoint's port."""
    rules = []
    if endpoint.get("filterRunning", True):
        rules.append({"action": "drop", "source_labels": ["__meta_kubernetes_pod_phase"], "regex": "Failed|Succeeded"})

    requirements = [
        {"key": key, "operator": "In", "values": [value]} for key, value in selector.get("matchLabels", {}).items()
    ]
    for requirement in requirements + selector.get("matchExpressions", []):
        action = "keep" if requirement["operator"] in ("In", "Exists") else "drop"
        pattern = "|".join(requirement.get("values", [".+"]))
        rules.append({"action": action, "source_labels": [_pod_label(requirement["key"])], "regex": pattern})

    rules.append(
        {"action": "keep", "source_labels": ["__meta_kubernetes_pod_container_port_name"], "regex": endpoint["port"]}
    )
    return rules


def _target_labels(spec, job):
    rules = [
        {"source_labels": ["__meta_kubernetes_namespace"], "target_label": "namespace"},
        {"source_labels": ["__meta_kubernetes_pod_container_name"], "target_label": "container"},
        {"source_labels": ["__meta_kubernetes_pod_name"], "target_label": "pod"},
        {"replacement": job, "target_label": "job"},
    ]
    for label in spec.get("podTargetLabels", []):
        rules.append({"source_labels": [_pod_label(label)], "regex": "(.+)", "target_label": _sanitized(label)})
    if "jobLabel" in spec:
        rules.append({"source_labels": [_pod_label(spec["jobLabel"])], "regex": "(.+)", "target_label": "job"})
    return rules


def _relabeling(rule):
    names = {"sourceLabels": "source_labels", "targetLabel": "target_label"}
    return {names.get(field, field): value for field, value in rule.items()}


def _pod_label(name):
    return f"__meta_kubernetes_pod_label_{_sanitized(name)}"


def _sanitized(name):
    return re.sub(r"\W", "_", name)
