"""The real annals-sql works as `annals dev`, scripts/start, the manifests and the image start it."""

import contextlib
import os
import re
import socket
import subprocess
from pathlib import Path

import launcher
import psycopg
import pytest
from support import SERVER, SQL_SERVER, TIMEOUT, wait_until

ROOT = Path(__file__).resolve().parents[2]


def environment(**variables):
    """Returns an environment in which `annals dev` finds annals-sql."""
    return launcher.clean_environment() | {"PATH": f"{Path(SQL_SERVER).parent}:{os.environ['PATH']}"} | variables


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex((launcher.HOST, port)) == 0


def test_annals_dev_prints_how_to_connect_and_a_kill_ends_sql_too(tmp_path):
    [port] = launcher.free_ports(1)
    log = tmp_path / "log"
    with contextlib.ExitStack() as stack:
        command = [SERVER, "dev", "--port", str(port), "--data", tmp_path / "data"]
        dev = stack.enter_context(
            subprocess.Popen(command, stderr=stack.enter_context(log.open("w")), env=environment())
        )
        stack.callback(dev.kill)
        wait_until(lambda: "annals stream read" in log.read_text(), "the banner is printed")

        printed = re.search(r"psql (postgresql://\S+:(\d+)/annals)", log.read_text())
        assert printed, log.read_text()
        session = stack.enter_context(psycopg.connect(printed[1], autocommit=True))
        assert session.execute("SELECT count(*) FROM events").fetchall() == [(0,)]

        def has_ended():
            with contextlib.suppress(psycopg.OperationalError):
                session.execute("SELECT 1")
            return session.closed and not is_listening(int(printed[2]))

        dev.kill()
        wait_until(has_ended, "annals-sql and its session have ended")


def test_the_demonstration_of_scripts_start(tmp_path):
    [port] = launcher.free_ports(1)
    variables = environment(START_BINARY=SERVER, START_PORT=str(port), START_DATA=str(tmp_path))
    command = [ROOT / "scripts/start", "--sql", "--once"]
    output = subprocess.check_output(command, env=variables, text=True, timeout=TIMEOUT)
    assert re.search(r"^OrderPaid +1\s+OrderPlaced +1\s*$", output, re.MULTILINE), output


@pytest.mark.parametrize(
    "file",
    [
        "deploy/compose/cluster.yaml",
        "deploy/compose/single.yaml",
        "deploy/k8s/components/sql-tls/resources.yaml",
        "deploy/systemd/annals-sql.env",
    ],
)
def test_the_program_knows_every_variable(file):
    # It would ignore a misspelt one, such as that for its certificate.
    usage = subprocess.check_output([SQL_SERVER, "--help"], text=True)
    known = set(re.findall(r"ANNALS_SQL_\w+", usage))
    node_options = {"ANNALS_SQL_ADDRESS"}
    used = set(re.findall(r"ANNALS_SQL_\w+", (ROOT / file).read_text())) - node_options
    assert used and used <= known


def test_the_probes_of_the_chart_succeed(single_sql):
    paths = re.findall(r"httpGet: \{ path: (/\w+)", (ROOT / "deploy/helm/annals/templates/sql.yaml").read_text())
    assert len(paths) == 2

    def succeeds(path):
        with contextlib.suppress(OSError):
            single_sql.get(path)
            return True

    wait_until(lambda: all(map(succeeds, paths)), "the probes succeed")


@pytest.mark.long
def test_sql_runs_in_the_image():
    subprocess.run([ROOT / "tests/deploy/image", SERVER, SQL_SERVER], check=True)
