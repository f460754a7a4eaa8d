"""The life cycle of a world, as seen from the host.

A world is one Kubernetes cluster with its own namespaces, cgroups and directory. The process that
owns it holds a lock on the directory. If that process is killed, the kernel ends the world's
processes, and the next run removes the directory and the cgroups.
"""

import contextlib
import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys

from . import cgroups, processes
from .layout import CACHE, HARNESS, WORLDS
from .waiting import Failure, require, say, wait_for


class World:
    def __init__(self, name):
        self.name = name
        self.directory = WORLDS / name

    # --- for the owner ---

    @contextlib.contextmanager
    def owned(self):
        """Creates the directory, and removes the world at the end."""
        with _registry_lock():
            _remove_abandoned()
            require(not self.directory.exists(), f"the world {self.name} is already running: choose another --name")
            for name in ("logs", "images"):
                (self.directory / name).mkdir(parents=True)
            lock = open(self.directory / "lock", "w")
            fcntl.flock(lock, fcntl.LOCK_EX)
            (self.directory / "owner.pid").write_text(str(os.getpid()))
        try:
            yield
        finally:
            with _registry_lock(), lock:
                self._remove()

    def run(self, programs, arguments):
        """Runs kubetest.inside in the world, and returns its exit code. The world ends with it."""
        # Record the cgroups before creating them, so that a later run can always find them.
        directories = [parent / f"annals-kubernetes-{os.getpid()}" for parent in cgroups.own().values()]
        (self.directory / "cgroups").write_text("\n".join(map(str, directories)))
        cgroups.create(directories)

        # Nothing is inherited from the environment: proxy variables, for example, mislead Go programs.
        path = [HARNESS / "bin", self.directory / "bin", *programs.path, "/usr/sbin:/usr/bin:/sbin:/bin"]
        environment = {
            "PATH": ":".join(map(str, path)),
            "HOME": str(self.directory),
            "LANG": "C.UTF-8",
            "KUBECONFIG": str(self.directory / "kubeconfig"),
            "ANNALS_CACHE": str(CACHE),
            "PYTHONPATH": str(HARNESS),
            "WORLD": str(self.directory),
            "WORLD_CNI": str(programs.cni_plugins),
            "WORLD_PYTHON": sys.executable,
        }
        (self.directory / "environment.json").write_text(json.dumps(environment))

        inside = [programs.catatonit, "--", sys.executable, "-B", "-m", "kubetest.inside", *arguments]
        command = ["setpriv", "--pdeathsig", "KILL", *processes.isolated("world", directories, *inside)]
        process = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, start_new_session=True)
        try:
            (self.directory / "isolate.pid").write_text(str(process.pid))
            return process.wait()
        finally:
            process.kill()
            process.wait()

    def _remove(self):
        record = self.directory / "cgroups"
        if record.exists():
            cgroups.remove(record.read_text().splitlines())
        shutil.rmtree(self.directory)

    # --- for other processes ---

    def is_running(self):
        try:
            with open(self.directory / "lock") as lock:
                fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        except FileNotFoundError:
            pass
        return False

    def enter(self, command):
        """Runs a command in the world, in the current directory, and returns its exit code."""
        wait_for(f"the world {self.name} to start", self._is_ready, 1800)
        init = processes.isolated_child(int((self.directory / "isolate.pid").read_text()))
        require(init, f"the world {self.name} is ending")

        environment = json.loads((self.directory / "environment.json").read_text())
        environment["TERM"] = os.environ.get("TERM", "dumb")
        environment["PS1"] = f"({self.name}) \\w # "
        return subprocess.call([*processes.entering(init), "env", "--chdir", os.getcwd(), *command], env=environment)

    def stop(self):
        self._require_running()
        os.kill(int((self.directory / "owner.pid").read_text()), signal.SIGTERM)
        wait_for(f"the world {self.name} to end", lambda: not self.directory.exists())

    def _is_ready(self):
        self._require_running()
        return (self.directory / "ready").exists()

    def _require_running(self):
        if not self.is_running():
            raise Failure(f"no world named {self.name} is running: start one with --up")


@contextlib.contextmanager
def _registry_lock():
    """Keeps one run from mistaking another's new world for an abandoned one."""
    WORLDS.mkdir(parents=True, exist_ok=True)
    with open(WORLDS.with_suffix(".lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _remove_abandoned():
    for directory in WORLDS.iterdir():
        world = World(directory.name)
        if not world.is_running():
            say(f"removing the remains of the world {world.name}")
            world._remove()
