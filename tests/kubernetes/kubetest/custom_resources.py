"""Defines the resources of cert-manager, the Prometheus operator and the Gateway API.

The definitions accept any field. tests/deploy/crds checks the manifests against the published schemas.
"""

from . import kube

# Group, kind, scope.
KINDS = [
    ("cert-manager.io", "Certificate", "Namespaced"),
    ("cert-manager.io", "Issuer", "Namespaced"),
    ("cert-manager.io", "ClusterIssuer", "Cluster"),
    ("monitoring.coreos.com", "PodMonitor", "Namespaced"),
    ("monitoring.coreos.com", "PrometheusRule", "Namespaced"),
    ("gateway.networking.k8s.io", "TLSRoute", "Namespaced"),
]


def install():
    kube.apply(*(_definition(*kind) for kind in KINDS))
    kube.kubectl("wait", "--for=condition=Established", "--timeout=120s", "customresourcedefinitions", "--all")


def _definition(group, kind, scope):
    plural = f"{kind.lower()}s"
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "subresources": {"status": {}},
        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
    }
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {
            "name": f"{plural}.{group}",
            # Groups below k8s.io need this annotation.
            "annotations": {"api-approved.kubernetes.io": "unapproved, only for tests"},
        },
        "spec": {"group": group, "scope": scope, "names": {"kind": kind, "plural": plural}, "versions": [version]},
    }
