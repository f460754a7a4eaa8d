"""Ways to install, and to uninstall."""

import time
from concurrent.futures import ThreadPoolExecutor

import yaml

from .. import guide, kube
from ..installation import Installation
from ..load import Access, Load
from ..scenario import scenario
from ..waiting import expect_failure, require, run, succeeds, wait_for
from . import steps

# Longer than the client tries to connect with its default settings.
OUTAGE_SECONDS = 15


@scenario()
def smoke():
    """Install with TLS and an account, helm test, a rolling restart under load, uninstall."""
    installation = steps.install()
    with installation.under_load(), steps.no_failed_hooks(installation), steps.all_pods_replaced(installation):
        guide.run("restart")
    steps.measure_readiness(installation.pods())
    installation.require_equal_logs()

    steps.stop(installation)
    guide.run("uninstall")
    require(not kube.items("statefulsets", "annals"), "the StatefulSet is left after the uninstall")
    require(len(kube.items("persistentvolumeclaims", "annals")) == 3, "the uninstall has not kept the volumes")
    guide.run("delete-namespace")


@scenario()
def late_service():
    """helm test waits for a Service that has no endpoints yet, as happens just after an installation."""
    installation = Installation()
    installation.helm()

    def select_also(value):
        """Adds a label that no pod has to the selector of the Service, or removes it."""
        kube.patch("services", installation.name, {"spec": {"selector": {"late": value}}}, installation.namespace)

    def has_started():
        pod = installation.pod(f"{installation.name}-test") or {}
        containers = pod.get("status", {}).get("initContainerStatuses", [])
        return containers and "waiting" not in containers[0]["state"]

    select_also("yes")
    with ThreadPoolExecutor() as executor:
        test = executor.submit(run, "helm", "test", installation.name, "--namespace", installation.namespace)
        wait_for("the first container of the test", has_started)
        time.sleep(OUTAGE_SECONDS)
        require(not test.done(), "the test has ended although the Service has no endpoints")
        select_also(None)
        test.result()


@scenario()
def reinstall():
    """After an uninstall, a new installation resumes with the same events, passwords and CA."""
    installation = steps.install()
    access = installation.access()
    load = Load().start(access)
    load.stop()

    steps.stop(installation)
    guide.run("uninstall")
    steps.install()
    load.finish(access)


@scenario(machines=1)
def development():
    """One node without TLS."""
    guide.run("install-dev")
    installation = Installation()
    installation.wait_until_healthy(voters=1)
    load = Load().start(installation.access())
    load.stop()

    # The only voter cannot keep a quorum, and must be able to restart nevertheless.
    with steps.no_failed_hooks(installation), steps.all_pods_replaced(installation):
        guide.run("restart")
    load.finish(installation.access())


@scenario()
def turn_tls_on():
    """A cluster without TLS gets TLS. The chart rejects the shortcut, and no event is lost."""
    installation = Installation()
    installation.helm("tls.mode=disabled")
    installation.wait_until_healthy()
    load = Load().start(installation.access())

    with steps.no_pod_restarts(installation):
        rejection = expect_failure(lambda: installation.helm("tls.mode=certManager"))
    require("needs a full stop" in rejection, f"the rejection does not say what to do: {rejection}")
    load.stop()

    steps.stop(installation)
    guide.run("turn-tls-on")
    installation.wait_until_healthy()
    access = installation.access("admin")
    require(access.ca, "TLS is still off")
    load.finish(access)


@scenario()
def own_certificate():
    """A certificate with the names that the guide prints is sufficient."""
    names = yaml.safe_load(guide.run("certificate-names"))
    kube.kubectl("create", "namespace", "annals")
    _create_ca("own-ca")
    spec = {
        "secretName": "own-node",
        "issuerRef": {"name": "own-ca"},
        "dnsNames": names["dnsNames"],
        "uris": names["uris"],
        "usages": ["digital signature", "server auth", "client auth"],
    }
    kube.apply(_resource("Certificate", "own-node", spec))

    installation = Installation()
    installation.helm("tls.mode=existingSecret", "tls.existingSecret=own-node")
    installation.wait_until_healthy()
    with installation.under_load("admin"):
        pass


@scenario()
def external_access():
    """Port forwarding, and an external address with a certificate from another CA."""
    installation = steps.install()
    guide.run("status")
    guide.run("credentials")
    guide.run("port-forward")
    password = (guide.directory() / "shop.password").read_text()
    ca = (guide.directory() / "ca.crt").read_bytes()
    documented = guide.text("connection-string").strip().replace("PASSWORD", password)
    require(Access(documented, ca) == installation.access(), "the scenarios do not connect as the guide describes")

    # There is no load balancer. This name leads to the same Service.
    host = "annals-external.annals.svc"
    guide.run("external-access", EXTERNAL_HOST=host)
    _wait_until_served(installation, host, ca)

    _create_ca("public-ca")
    with steps.all_pods_replaced(installation):
        # Helm would wait for the address of the load balancer.
        installation.helm("tls.public.issuerRef.name=public-ca", "tls.public.issuerRef.kind=Issuer", wait=False)
    public_ca = installation.secret("public-ca", "ca.crt")
    _wait_until_served(installation, host, public_ca)

    # The external client trusts only the public CA, and the internal one only the cluster's.
    access = Access(documented.replace("annals.annals.svc", host), public_ca)
    external = Load().start(access)
    with installation.under_load(), steps.all_pods_replaced(installation):
        guide.run("restart")
    external.finish(access)


def _wait_until_served(installation, host, ca):
    """Waits until each node serves `host` on the node port of its machine, with a certificate from this CA."""
    ca_file = guide.directory() / "external-ca.crt"
    ca_file.write_bytes(ca)
    port = kube.get("services", "annals-external", "annals")["spec"]["ports"][0]["nodePort"]
    for pod in installation.pods():
        route = f"{host}:{port}:{pod['status']['hostIP']}"
        curl = [
            "curl",
            "--fail",
            "--max-time",
            "10",
            "--resolve",
            route,
            "--cacert",
            ca_file,
            f"https://{host}:{port}/readyz",
        ]
        wait_for(f"{pod['metadata']['name']} to serve {host}", lambda: succeeds(lambda: run(*curl)), interval=3)


def _create_ca(name):
    """Creates a CA in the Secret `name`, and an Issuer of the same name."""
    root = {"secretName": name, "commonName": name, "isCA": True, "issuerRef": {"name": "self-signed"}}
    kube.apply(
        _resource("Issuer", "self-signed", {"selfSigned": {}}),
        _resource("Certificate", name, root),
        _resource("Issuer", name, {"ca": {"secretName": name}}),
    )


def _resource(kind, name, spec):
    return {
        "apiVersion": "cert-manager.io/v1",
        "kind": kind,
        "metadata": {"name": name, "namespace": "annals"},
        "spec": spec,
    }
