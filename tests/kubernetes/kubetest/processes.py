"""Starts background programs, and finds and enters the namespaces that machine/isolate creates."""

import subprocess
from pathlib import Path

from .layout import HARNESS, log_path


def start_daemon(name, *command):
    """Starts a program that runs until the world ends, with its output in logs/NAME.log."""
    words = [str(word) for word in command]
    with log_path(name).open("a") as log:
        return subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)


def isolated(hostname, cgroups, *command):
    """The command line that runs `command` as process 1 of new namespaces."""
    return [HARNESS / "machine/isolate", hostname, *cgroups, "--", *command]


def entering(pid):
    """The prefix that runs a command in the namespaces of a process."""
    return ["nsenter", "--target", str(pid), "--net", "--mount", "--pid", "--uts", "--ipc", "--cgroup"]


def isolated_child(parent):
    """The PID of process 1 of the namespaces that `parent` has created, or None if there is none yet."""
    for path in Path("/proc").glob("[0-9]*/status"):
        try:
            lines = path.read_text().splitlines()
        except OSError:
            continue  # The process has exited.
        status = dict(line.split(":", 1) for line in lines)
        pid_in_each_namespace = status["NSpid"].split()
        if int(status["PPid"]) == parent and pid_in_each_namespace[-1] == "1":
            return int(path.parent.name)
    return None
