"""The command `world`, which controls a cluster that was started with --up."""

import argparse
import os
import sys
from pathlib import Path

from . import cert_manager, evidence, kube, machines, runner, s3
from .installation import Installation
from .layout import REPOSITORY, world_directory
from .load import Load
from .prometheus import Prometheus
from .waiting import Failure, require


def parse_arguments():
    parser = argparse.ArgumentParser(
        prog="world", epilog="kubectl, helm and annals are on the PATH. Logs are in $WORLD/logs."
    )
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")

    def command(name, description):
        subparser = commands.add_parser(name, help=description, description=description)
        subparser.set_defaults(namespace="annals", release="annals")
        return subparser

    def in_namespace(subparser):
        subparser.add_argument("-n", "--namespace", default="annals")
        return subparser

    command("machines", "run this many machines, besides that of the clients").add_argument(
        "count", type=int, choices=range(1, 9)
    )
    command("power-off", "cut the power of a machine").add_argument("machine", choices=machines.BY_NAME)
    command("power-on", "boot a machine again").add_argument("machine", choices=machines.BY_NAME)
    in_namespace(command("kill", "send SIGKILL to pods, and delete them at once")).add_argument("pods", nargs="+")
    in_namespace(command("renew", "renew a Certificate")).add_argument("certificate")
    load = in_namespace(command("load", "start the client, show its progress, or stop it and compare"))
    load.add_argument("action", choices=["start", "status", "finish"])
    load.add_argument("--release", default="annals")
    load.add_argument(
        "--url", help="a connection string, in which ca.crt is the release's CA; default: that of the guide, as admin"
    )
    command("alerts", "list the alerts that are pending or firing")
    command("query", "evaluate an expression in Prometheus").add_argument("expression")
    command("s3", f"print the variables for the bucket s3://{s3.BUCKET}")
    command("import-images", "import new images on all machines; --image does this")
    command("save", "copy logs, events and objects into a directory").add_argument("directory", type=Path)
    command("reset", "delete all installations, and leave three machines running")
    command("run", "run scenarios, after a reset; what fails stays for inspection").add_argument(
        "scenarios", nargs="+", choices=runner.SCENARIOS, metavar="SCENARIO"
    )
    return parser.parse_args()


def control_load(arguments):
    installation = Installation(arguments.namespace, arguments.release)
    record = world_directory() / f"load-{arguments.namespace}-{arguments.release}"
    if arguments.action == "start":
        require(not record.exists(), "a load is already running: finish it first")
        record.write_text(Load().start(installation.access("admin", arguments.url)).name)
        return

    require(record.exists(), "no load is running")
    load = Load(record.read_text())
    if arguments.action == "status":
        print(
            f"{len(load.acknowledged())} acknowledged, {len(load.failures())} failed, longest gap {load.longest_gap():.1f} s"
        )
        print(f"every attempt is in {load.directory / 'appends.jsonl'}")
    else:
        record.unlink()
        load.finish(installation.access("admin", arguments.url))


def main():
    arguments = parse_arguments()
    match arguments.command:
        case "machines":
            machines.provide(arguments.count)
        case "power-off":
            machines.BY_NAME[arguments.machine].power_off()
        case "power-on":
            machines.BY_NAME[arguments.machine].power_on()
        case "kill":
            pods = [kube.get("pods", name, arguments.namespace) for name in arguments.pods]
            require(all(pods), f"not all of these pods exist in the namespace {arguments.namespace}")
            machines.kill_and_delete(pods)
        case "renew":
            cert_manager.renew(arguments.namespace, arguments.certificate)
        case "load":
            control_load(arguments)
        case "alerts":
            for alert in Prometheus().alerts():
                print(alert["state"], alert["labels"])
        case "query":
            for series in Prometheus().query(arguments.expression):
                print(series["metric"], series["value"][1])
        case "s3":
            for name, value in s3.ENVIRONMENT.items():
                print(f"{name}={value}")
        case "import-images":
            for machine in machines.running():
                machine.import_images()
        case "save":
            evidence.save(arguments.directory)
        case "reset":
            runner.reset(machine_count=3)
        case "run":
            output = REPOSITORY / "target/kubernetes" / f"{world_directory().name}-{os.getpid()}"
            require(runner.run_all(arguments.scenarios, output), "a scenario has failed")


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"world: {failure}")
