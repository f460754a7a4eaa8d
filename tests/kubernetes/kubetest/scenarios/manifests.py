"""The manifests that are rendered from the chart, with kubectl and Kustomize."""

import secrets

from .. import guide, kube, s3
from ..installation import Installation
from ..load import Load
from ..scenario import scenario
from ..waiting import require
from . import steps


@scenario(machines=5)
def manifests():
    """The overlay ha: a changed option, scaling to five and back, and turning TLS on."""
    installation = Installation()
    guide.run("manifests-ha")
    installation.wait_until_healthy()

    with installation.under_load() as load, steps.no_failed_hooks(installation):
        with steps.all_pods_replaced(installation):
            guide.run("kustomize")
        with steps.no_pod_restarts(installation):
            guide.run("kustomize-scale-up")
            installation.wait_until_healthy(voters=5)
            guide.run("kustomize-scale-down")

    with steps.no_failed_hooks(installation):
        guide.run("kustomize-stop")
    _create_admin_secret(installation)
    guide.run("kustomize-turn-tls-on")
    guide.run("kustomize-start")
    installation.wait_until_healthy()
    access = installation.access("admin")
    require(access.ca, "TLS is still off")
    load.finish(access)


@scenario(machines=4)
def manifests_restore():
    """The overlay ha with the component backup, and the overlay restore."""
    installation = Installation()
    guide.run("kustomize")
    installation.wait_until_healthy()
    load = Load().start(installation.access())
    load.stop()

    keys = s3.ENVIRONMENT | {"BACKUP_TO": f"s3://{s3.BUCKET}/annals"}
    kube.create("secrets", {"metadata": {"name": "annals-backup"}, "stringData": keys}, "annals")
    site = guide.directory() / "site/kustomization.yaml"
    site.write_text(site.read_text().replace("components: []", "components: [../deploy/k8s/components/backup]"))
    kube.kubectl("apply", "--server-side", "-k", site.parent)
    guide.run("restore-backup")

    lost_cluster = installation.status()["cluster"]
    guide.run("kustomize-stop")
    installation.kubectl("delete", "pvc", "-l", "app.kubernetes.io/name=annals,app.kubernetes.io/component=voter")
    guide.run("manifests-restore")
    guide.run("kustomize-start")
    installation.wait_until_healthy()
    require(installation.status()["cluster"] != lost_cluster, "this is still the old cluster")
    load.finish(installation.access())
    installation.require_equal_logs()


@scenario(machines=4)
def manifests_tls():
    """The overlay ha-tls, as it is committed and as it is rendered for another namespace."""
    guide.run("manifests-ha-tls")
    committed = Installation()
    committed.wait_until_healthy()
    with committed.under_load("admin"):
        steps.wait_until_scraped(committed)

    guide.run("render-namespace")
    rendered = Installation("prod")
    kube.kubectl("create", "namespace", rendered.namespace)
    _create_admin_secret(rendered)
    kube.kubectl("apply", "--server-side", "-k", guide.directory() / "prod-manifests/overlays/ha-tls")
    rendered.wait_until_healthy()
    with rendered.under_load("admin"):
        steps.wait_until_scraped(rendered)


def _create_admin_secret(installation):
    secret = {"metadata": {"name": "annals-admin"}, "stringData": {"password": secrets.token_hex(24)}}
    kube.create("secrets", secret, installation.namespace)
