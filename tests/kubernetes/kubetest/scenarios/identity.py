"""Logins with API keys and with the tokens of service accounts, and permissions by prefix."""

import json

from .. import guide, kube
from ..installation import Installation
from ..scenario import scenario
from ..waiting import expect_failure, require, run, wait_for

NAMESPACE = "shop"
IDENTITY = "k8s:system:serviceaccount:shop:api"


@scenario(machines=1)
def company_login():
    """A pod logs in with a projected token, and a service with a generated key. The policies limit both."""
    installation = Installation()
    installation.helm("replicaCount=1")
    (guide.directory() / "auth.yaml").write_text(guide.text("auth-values"))
    guide.run("apply-auth")
    installation.wait_until_healthy(voters=1)
    provider = json.loads(installation.annals("auth", "provider", "ls", "--output=json"))
    require(provider["problem"] is None, f"the node cannot use the provider: {provider}")

    kube.kubectl("create", "namespace", NAMESPACE)
    for account in ["api", "stranger"]:
        kube.kubectl("--namespace", NAMESPACE, "create", "serviceaccount", account)
    caller = json.loads(_who_am_i_in_a_pod(installation))
    require((caller["name"], caller["groups"]) == (IDENTITY, ["orders"]), f"the pod has logged in as {caller}")

    ca_file = guide.directory() / "ca.crt"
    ca_file.write_bytes(installation.access("admin").ca)

    def append(login, password, stream="order-1"):
        url = f"kurrentdb://{login}:{password}@annals.annals.svc.cluster.local:2113?tlsCaFile={ca_file}"
        run("annals", "stream", "append", stream, "--type=Placed", "--data={}", f"--server={url}")

    def require_rejection(reason, *arguments):
        failure = expect_failure(lambda: append(*arguments))
        require(reason in failure, f"expected {reason}: {failure}")

    key = installation.secret("annals-user-billing", "key").decode()
    append("billing", key, "invoice-1")
    require_rejection("access denied", "billing", key, "order-1")
    require_rejection("access denied", "billing", key, "other-1")

    token = _token("api", "annals")
    append("%24token", token)
    require_rejection("access denied", "%24token", token, "invoice-1")
    require_rejection("invalid credentials", "%24token", _token("api", "another"))
    require_rejection("invalid credentials", "%24token", _token("stranger", "annals"))

    # An upgrade that changes nothing writes nothing, and so ends no call.
    def definitions():
        return [installation.annals("stream", "read", stream) for stream in ["$providers", "$policies"]]

    before = definitions()
    installation.helm()
    require(definitions() == before, "the hook has written the same definitions again")

    rejection = expect_failure(lambda: installation.helm("auth.kubernetes.enabled=false"))
    require("deletedProviders" in rejection, f"the rejection does not say what to do: {rejection}")
    guide.run("delete-provider")
    installation.helm()
    require_rejection("invalid credentials", "%24token", token)
    append("billing", key, "invoice-1")

    _add_provider_for_people(installation)


def _add_provider_for_people(installation):
    """The provider's host does not exist, so this shows only that the node has the definition and its files."""
    (guide.directory() / "people.yaml").write_text(guide.text("people-values"))
    (guide.directory() / "corp-secret").write_text("a client secret")
    (guide.directory() / "corp-ca.pem").write_bytes(installation.access("admin").ca)
    guide.run("apply-people")
    provider = json.loads(installation.annals("auth", "provider", "ls", "--output=json"))
    require(provider["name"] == "corp", f"the provider is not defined: {provider}")
    require("corp-" not in provider["problem"], f"the node cannot read a file of the provider: {provider}")


def _token(account, audience):
    return kube.kubectl("--namespace", NAMESPACE, "create", "token", account, f"--audience={audience}").strip()


def _who_am_i_in_a_pod(installation):
    """Runs `annals auth whoami` with the token that the kubelet projects into a pod."""
    ca = {"ca.crt": installation.access("admin").ca.decode()}
    kube.create("configmaps", {"metadata": {"name": "annals-ca"}, "data": ca}, NAMESPACE)
    url = "kurrentdb://annals.annals.svc:2113?tlsCaFile=/annals/ca.crt&tokenFile=/annals/token"
    container = {
        "name": "whoami",
        "image": installation.pods()[0]["spec"]["containers"][0]["image"],
        "args": ["auth", "whoami", "--output=json", f"--server={url}"],
        "volumeMounts": [{"name": "annals", "mountPath": "/annals"}],
    }
    sources = [{"serviceAccountToken": {"audience": "annals", "path": "token"}}, {"configMap": {"name": "annals-ca"}}]
    spec = {
        "serviceAccountName": "api",
        "restartPolicy": "Never",
        "containers": [container],
        "volumes": [{"name": "annals", "projected": {"sources": sources}}],
    }
    kube.create("pods", {"metadata": {"name": "whoami"}, "spec": spec}, NAMESPACE)

    def phase():
        return kube.get("pods", "whoami", NAMESPACE)["status"]["phase"]

    wait_for("the client's pod to end", lambda: phase() in ("Succeeded", "Failed"))
    output = kube.kubectl("--namespace", NAMESPACE, "logs", "whoami")
    require(phase() == "Succeeded", f"the pod could not log in: {output}")
    return output
