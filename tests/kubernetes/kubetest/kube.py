"""A small client for the Kubernetes API. Polling with it costs far less CPU time than with kubectl."""

import functools
import http.client
import json
import ssl
import urllib.parse

from .layout import API_PORT, BRIDGE_ADDRESS, world_directory
from .waiting import Failure, run

# The API group of each resource that is not in the core group.
GROUPS = {
    "statefulsets": "apps/v1",
    "deployments": "apps/v1",
    "jobs": "batch/v1",
    "cronjobs": "batch/v1",
    "certificates": "cert-manager.io/v1",
    "issuers": "cert-manager.io/v1",
    "clusterissuers": "cert-manager.io/v1",
    "podmonitors": "monitoring.coreos.com/v1",
    "prometheusrules": "monitoring.coreos.com/v1",
}


class NotFound(Failure):
    """The API server answered with status 404."""


def kubectl(*arguments, **options):
    return run("kubectl", *arguments, **options)


def apply(*objects):
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    kubectl("apply", "--server-side", "--force-conflicts", "-f", "-", stdin=manifest)


def get(resource, name, namespace=None):
    """Returns an object, or None if it does not exist."""
    try:
        return request("GET", f"{_path(resource, namespace)}/{name}")
    except NotFound:
        return None


def items(resource, namespace=None, labels=""):
    """Lists objects, of all namespaces by default. `labels` is a selector."""
    query = urllib.parse.urlencode({"labelSelector": labels})
    return request("GET", f"{_path(resource, namespace)}?{query}")["items"]


def create(resource, body, namespace=None):
    return request("POST", _path(resource, namespace), body)


def patch(resource, name, changes, namespace=None):
    """Applies a JSON merge patch. `name` may end in a subresource, such as /status."""
    return request("PATCH", f"{_path(resource, namespace)}/{name}", changes)


def delete(resource, name, namespace=None, **options):
    """Requests a deletion without waiting for it. `options` are fields of DeleteOptions."""
    try:
        request("DELETE", f"{_path(resource, namespace)}/{name}", options)
    except NotFound:
        pass


def has_condition(item, name):
    conditions = item.get("status", {}).get("conditions") or []
    return any(condition["type"] == name and condition["status"] == "True" for condition in conditions)


def request(method, path, body=None):
    headers = {
        "Authorization": f"Bearer {(world_directory() / 'token').read_text()}",
        "Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json",
    }
    connection = http.client.HTTPSConnection(BRIDGE_ADDRESS, API_PORT, timeout=60, context=_tls())
    try:
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        content = response.read().decode()
    finally:
        connection.close()

    if response.status >= 300:
        error = NotFound if response.status == 404 else Failure
        raise error(f"{method} {path}: status {response.status}: {content}")
    return json.loads(content) if response.headers.get_content_type() == "application/json" else content


def _path(resource, namespace):
    prefix = f"/apis/{GROUPS[resource]}" if resource in GROUPS else "/api/v1"
    return f"{prefix}/namespaces/{namespace}/{resource}" if namespace else f"{prefix}/{resource}"


@functools.cache
def _tls():
    return ssl.create_default_context(cafile=world_directory() / "api-ca.crt")
