"""The main process of a world. It starts the cluster and runs the scenarios. The world ends with it.

    python -m kubetest.inside OUTPUT_DIRECTORY [SCENARIO...]

Without scenarios, it keeps the cluster running.
"""

import os
import signal
import sys
import threading
import time
import traceback
from pathlib import Path

from . import cert_manager, control_plane, custom_resources, evidence, machines, runner, s3, volumes
from .layout import BRIDGE_ADDRESS, log_path, world_directory
from .prometheus_operator import PrometheusOperator
from .waiting import Failure, run, say

RECONCILE_INTERVAL_SECONDS = 2


def start_cluster():
    control_plane.start()
    custom_resources.install()
    volumes.install()
    s3.start()
    for reconcile in (
        cert_manager.reconcile,
        PrometheusOperator().reconcile,
        volumes.reconcile,
        evidence.link_pod_logs,
    ):
        threading.Thread(target=keep_reconciling, args=[reconcile], daemon=True).start()

    # Commands in the world resolve the names of Services and pods. The mount is not visible on the host.
    resolver = world_directory() / "resolv.conf"
    resolver.write_text(f"nameserver {BRIDGE_ADDRESS}\nsearch cluster.local\noptions ndots:5\n")
    if os.path.exists("/etc/resolv.conf"):
        run("mount", "--bind", resolver, "/etc/resolv.conf")


def keep_reconciling(reconcile):
    """Like a controller, retries after any error. Most are races with the deletion of a namespace."""
    while True:
        try:
            reconcile()
        except Exception:
            with log_path("stand-ins").open("a") as log:
                print(time.strftime("%H:%M:%S"), traceback.format_exc(), file=log)
        time.sleep(RECONCILE_INTERVAL_SECONDS)


def main(output, names):
    say("starting Kubernetes")
    try:
        start_cluster()
        if not names:
            machines.provide(3)
    except Failure as failure:
        evidence.save(output)
        say(f"the cluster did not start: {failure}\nThe logs are in {output}")
        return 1
    (world_directory() / "ready").touch()

    if names:
        return 0 if runner.run_all(names, output) else 1

    say(f"ready. Enter with: tests/kubernetes/run --name {world_directory().name} --in")
    signal.pause()


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), sys.argv[2:]))
