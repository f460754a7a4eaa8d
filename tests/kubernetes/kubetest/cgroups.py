"""Creates and removes cgroups (v1), always below those that this process is already in."""

import errno
import os
from pathlib import Path

from .waiting import wait_for

# The default weight is 1024. With it, a whole cluster would get as much CPU time as one busy thread
# beside it, or as one session where the kernel groups processes automatically.
CPU_SHARES = 4096


def own():
    """The directory of this process's cgroup in each mounted v1 hierarchy, by the hierarchy's controllers."""
    mounts = []
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        fields = line.split()
        if fields[-3] == "cgroup":
            mounts.append((set(fields[-1].split(",")), fields[3], fields[4]))

    directories = {}
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        for options, root, mount_point in mounts:
            if set(controllers.split(",")) <= options and Path(path).is_relative_to(root):
                directories[controllers] = Path(mount_point) / Path(path).relative_to(root)
    return directories


def create(directories):
    """Creates one cgroup in each hierarchy. Those that exist are kept."""
    for directory in directories:
        directory.mkdir(exist_ok=True)

        # A new cpuset is empty, and accepts no process.
        if (directory / "cpuset.cpus").exists():
            for name in ("cpuset.cpus", "cpuset.mems"):
                (directory / name).write_text((directory.parent / name).read_text())
            (directory / "cgroup.clone_children").write_text("1")

        if (directory / "cpu.shares").exists():
            (directory / "cpu.shares").write_text(str(CPU_SHARES))


def remove(directories):
    """Removes cgroups with their descendants. Waits for processes that are still exiting."""
    for directory in directories:
        for path, _, _ in os.walk(directory, topdown=False):
            wait_for(f"the processes in {path} to exit", lambda: _try_remove(path), 120, interval=0.1)


def _try_remove(path):
    try:
        os.rmdir(path)
    except OSError as error:
        if error.errno != errno.EBUSY:
            raise
        return False
    return True
