"""Starts the world's network, the Kubernetes control plane and CoreDNS."""

import json
import secrets

from . import kube
from .layout import API_PORT, BRIDGE_ADDRESS, SERVICE_NETWORK, log_path, world_directory
from .processes import start_daemon
from .waiting import Failure, require, run, wait_for

# The cache of 30 s is what kubeadm configures. Do not shorten it: nodes must not depend on fresh answers.
COREFILE = """
cluster.local {{
    bind {address}
    errors
    kubernetes cluster.local {{
        kubeconfig {kubeconfig} world
        ttl 30
    }}
    cache 30
    loadbalance
}}
. {{
    bind {address}
    template ANY ANY {{
        rcode NXDOMAIN
    }}
}}
"""


def start():
    _create_network()
    _create_credentials()
    _start_api_server()
    _start_controllers()
    _start_dns()


def _create_network():
    # Without an address of its own, a bridge changes its MAC address when a machine is unplugged.
    run("ip", "link", "add", "br0", "address", "02:00:00:00:00:01", "type", "bridge")
    run("ip", "address", "add", f"{BRIDGE_ADDRESS}/24", "dev", "br0")
    run("ip", "link", "set", "br0", "up")


def _create_credentials():
    """All programs share one token of an administrator."""
    world = world_directory()
    certify = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 365".split()
    run(
        *certify,
        *("-subj", "/CN=kubernetes-ca", "-addext", "keyUsage=critical,keyCertSign"),
        *("-keyout", world / "api-ca.key", "-out", world / "api-ca.crt"),
    )
    run(
        *certify,
        *("-subj", "/CN=kubernetes", "-CA", world / "api-ca.crt", "-CAkey", world / "api-ca.key"),
        *("-addext", "basicConstraints=critical,CA:FALSE"),
        *("-addext", f"subjectAltName=IP:{BRIDGE_ADDRESS},IP:10.96.0.1,DNS:kubernetes.default.svc"),
        *("-keyout", world / "api.key", "-out", world / "api.crt"),
    )
    run("openssl", "genrsa", "-out", world / "accounts.key", "2048")

    token = secrets.token_hex(16)
    (world / "token").write_text(token)
    (world / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")

    cluster = {"server": f"https://{BRIDGE_ADDRESS}:{API_PORT}", "certificate-authority": str(world / "api-ca.crt")}
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "world", "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "world", "context": {"cluster": "world", "user": "admin"}}],
        "current-context": "world",
    }
    (world / "kubeconfig").write_text(json.dumps(kubeconfig))
    (world / "kubeconfig").chmod(0o600)


def _start_api_server():
    world = world_directory()
    start_daemon("etcd", "etcd", "--data-dir=/run/etcd", "--heartbeat-interval=500", "--election-timeout=2500")
    server = start_daemon(
        "kube-apiserver",
        "kube-apiserver",
        "--etcd-servers=http://127.0.0.1:2379",
        f"--advertise-address={BRIDGE_ADDRESS}",
        f"--secure-port={API_PORT}",
        f"--tls-cert-file={world / 'api.crt'}",
        f"--tls-private-key-file={world / 'api.key'}",
        f"--token-auth-file={world / 'tokens.csv'}",
        "--authorization-mode=RBAC",
        f"--service-cluster-ip-range={SERVICE_NETWORK}",
        "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
        f"--service-account-key-file={world / 'accounts.key'}",
        f"--service-account-signing-key-file={world / 'accounts.key'}",
        "--kubelet-preferred-address-types=InternalIP",  # The names of machines are not in DNS.
    )

    def is_ready():
        require(server.poll() is None, f"the API server has exited:\n{log_path('kube-apiserver').read_text()[-2000:]}")
        try:
            return kube.request("GET", "/readyz")
        except OSError, Failure:
            return False

    wait_for("the API server", is_ready)


def _start_controllers():
    world = world_directory()
    common = [f"--kubeconfig={world / 'kubeconfig'}", "--leader-elect=false", "--secure-port=0"]
    start_daemon("kube-scheduler", "kube-scheduler", *common)
    start_daemon(
        "kube-controller-manager",
        "kube-controller-manager",
        *common,
        f"--service-account-private-key-file={world / 'accounts.key'}",
        f"--root-ca-file={world / 'api-ca.crt'}",
        "--flex-volume-plugin-dir=/run/flex-volumes",  # It creates this directory.
    )


def _start_dns():
    world = world_directory()
    (world / "Corefile").write_text(COREFILE.format(address=BRIDGE_ADDRESS, kubeconfig=world / "kubeconfig"))
    start_daemon("coredns", "coredns", "-conf", world / "Corefile")
