"""Backups, restores and connectors."""

import json
import re
import time

from .. import guide, kube, machines, monitoring, s3
from ..installation import Installation
from ..prometheus import Prometheus
from ..scenario import scenario
from ..waiting import require, run, wait_for
from . import steps

DEFINITION = f"""
name = "lake"

[source]
categories = ["load"]
from = "start"

[target]
kind = "files"
path = "s3://{s3.BUCKET}/lake"
format = "ndjson"
cut_seconds = 2
"""


@scenario(machines=4)
def backup_and_restore():
    """A scheduled backup, and the archive, which is restored into another namespace and in place. Then the runbooks."""
    installation = steps.install()
    steps.write_s3_keys()

    with installation.under_load() as load:
        guide.run("backup")
    installation.helm("backup.schedule=* * * * *")
    _wait_for_scheduled_backup(after=time.time())
    installation.helm("backup.schedule=0 0 29 2 *")

    # The copy has passwords of its own, and the guide declares only `admin` there.
    guide.run("restore-elsewhere")
    copy = Installation("annals-copy")
    copy.wait_until_healthy(voters=1)
    load.finish(copy.access("admin"))

    lost_cluster = installation.status()["cluster"]
    steps.stop(installation)
    guide.run("restore-delete-volumes")
    restored = guide.run("restore")
    guide.run("restore-start")
    installation.wait_until_healthy()
    require(installation.status()["cluster"] != lost_cluster, "this is still the old cluster")
    load.finish(installation.access())
    _require_restored_hash(installation, restored)

    with installation.under_load():
        guide.run("restore-backup")
        monitoring.check_runbooks(installation)


def _wait_for_scheduled_backup(after):
    def has_succeeded(job):
        is_scheduled = job["metadata"]["name"].startswith("annals-backup-")
        is_new = steps.unix_time(job["metadata"]["creationTimestamp"]) > after
        return is_scheduled and is_new and kube.has_condition(job, "Complete")

    wait_for("a scheduled backup", lambda: any(map(has_succeeded, kube.items("jobs", "annals"))), 300, interval=2)


def _require_restored_hash(installation, log):
    """The guide asks the reader to compare the hash in the Job's log with that of each node."""
    position = re.search(r"^events +(\d+),", log, re.M)
    require(position, f"the log of the restore has no position:\n{log}")
    hashes = json.loads(installation.annals("cluster", "hash", "--position", position[1], "--output=json"))
    require(len(hashes["nodes"]) == 3, f"not every node has answered: {hashes}")
    require(all(node["hash"] in log for node in hashes["nodes"]), f"{hashes} differs from the restore:\n{log}")


@scenario(machines=4)
def connectors():
    """Workers deliver every event to a bucket exactly once, although they are killed. Without them, an alert fires."""
    installation = steps.install_with_monitoring()
    steps.write_s3_keys()
    installation.kubectl("create", "secret", "generic", "annals-s3", f"--from-env-file={guide.directory() / 's3.env'}")
    installation.helm(f"connectors.s3Buckets={{{s3.BUCKET}}}", "connectors.envSecret=annals-s3")
    (guide.directory() / "lake.toml").write_text(DEFINITION)

    with installation.under_load() as load:
        guide.run("connectors")
        guide.run("connector-apply", DEFINITION="lake.toml")
        wait_for("the first file", _delivered_ids, interval=2)
        machines.kill_and_delete(installation.pods("connector"))
        load.wait_for_progress()

    appended = [attempt["id"] for attempt in load.acknowledged()]
    wait_for("the delivery of the last event", lambda: appended[-1] in _delivered_ids(), 300, interval=3)
    require(_delivered_ids() == appended, "the files do not have exactly the appended events, in order")

    steps.cordon_all()
    machines.kill_and_delete(installation.pods("connector"))
    monitoring.expect_alert(Prometheus(), installation.cluster_label, "connector-down")


def _delivered_ids():
    ids = []
    for path in sorted(s3.bucket_directory().glob("lake/*/*.zst")):
        ids += [json.loads(line)["id"] for line in run("zstd", "--decompress", "--stdout", path).splitlines()]
    return ids
