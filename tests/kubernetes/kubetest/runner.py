"""Runs scenarios one after another in one world."""

import shutil
import time
import traceback

from . import evidence, guide, kube, machines, prometheus_operator, s3
from .scenario import SCENARIOS
from .scenarios import steps
from .waiting import Failure, say, wait_for

SYSTEM_NAMESPACES = {"default", "kube-system", "kube-public", "kube-node-lease"}


def run_all(names, output):
    """Runs every scenario, even if an earlier one fails. Returns whether all have passed."""
    results = []
    shared = None
    for name in names:
        scenario = SCENARIOS[name]
        say(f"=== {name}: {scenario.summary}")
        started = time.monotonic()
        try:
            shared = _run(scenario, shared)
            verdict = "passed"
        except Exception as error:
            shared = None
            verdict = "FAILED"
            _report(error, output / name)
        results.append((name, verdict, time.monotonic() - started))
        say(f"=== {name}: {verdict}")

    print()
    for name, verdict, seconds in results:
        print(f"{name:20} {verdict:7} {seconds:5.0f} s", flush=True)
    if any(verdict != "passed" for _, verdict, _ in results):
        return False

    # The static check cannot tell whether a call is reached.
    skipped = guide.command_names() - guide.executed if set(names) == set(SCENARIOS) else set()
    if skipped:
        say(f"all scenarios have run, but not these blocks of the guide: {', '.join(sorted(skipped))}")
    return not skipped


def _run(scenario, shared):
    """Runs one scenario. Returns the installation that the next one may share, if there is one."""
    if not scenario.shared:
        reset(scenario.machines)
        scenario.function()
        return None

    if shared is None:
        reset(scenario.machines)
        shared = steps.install_with_monitoring()

    # No machine is removed, because it may have a pod.
    machines.provide(max(scenario.machines, len(machines.running()) - 1))
    scenario.function(shared)
    shared.wait_until_healthy()
    shared.require_equal_logs()
    return shared


def _report(error, directory):
    details = "".join(traceback.format_exception(error))
    say(f"FAILED: {error if isinstance(error, Failure) else details}")
    shutil.rmtree(directory, ignore_errors=True)
    evidence.save(directory)
    (directory / "failure.txt").write_text(details)
    say(f"logs, events and objects are in {directory}")


def reset(machine_count):
    """Removes everything that was installed, however broken, and leaves this many usable machines."""
    namespaces = {item["metadata"]["name"] for item in kube.items("namespaces")} - SYSTEM_NAMESPACES
    for namespace in namespaces:
        kube.delete("namespaces", namespace)

    def is_empty():
        # A pod's hook may wait for a quorum that never returns.
        machines.kill_and_delete(kube.items("pods"))
        return all(kube.get("namespaces", namespace) is None for namespace in namespaces)

    wait_for("the namespaces to be deleted", is_empty, interval=1)
    machines.provide(machine_count)
    for node in kube.items("nodes"):
        taints = [taint for taint in node["spec"].get("taints", []) if taint["key"] == "clients"]
        kube.patch("nodes", node["metadata"]["name"], {"spec": {"unschedulable": False, "taints": taints}})
    guide.forget_files()
    s3.empty_bucket()
    if namespaces:
        prometheus_operator.forget_series()
