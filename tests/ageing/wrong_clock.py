#!/usr/bin/env python3
"""Checks that a wrong clock has no lasting effects on a single node.

    tests/ageing/wrong_clock.py BINARY

`store/store/clock` has the rules and their tests. This checks that appends, reads, scavenges, their schedule
and the metrics all follow them.
"""

import sys
import time

from harness import DAY, created, eventually, running_site

JUMP = 100 * DAY  # The certificates must stay valid.
EVENT = [{"type": "AppNoted", "data": {}}]


def jump_while_running(site, node):
    site.shift_clock(JUMP)
    site.append("app-other", EVENT)
    assert abs(created(site.read("app-other")[-1]) - time.time()) < 60, "the jump got into the log"
    assert len(site.read("app-day")) == 1
    assert node.metric("annals_clock_offset_seconds") < -JUMP / 2
    site.shift_clock(0)
    assert abs(node.metric("annals_clock_offset_seconds")) < 1


def jump_while_stopped(site, node):
    [before] = site.read("app-day")
    node.stop()
    site.shift_clock(JUMP)
    site.start()
    site.append("app-other", EVENT)
    site.await_scavenge()
    site.shift_clock(0)
    assert node.metric("annals_clock_offset_seconds") > JUMP / 2

    # New events expire, and the schedule reclaims them.
    site.append("app-second", EVENT)

    def is_reclaimed():
        assert site.read("app-second") == []
        assert all(event["stream"] != "app-second" for event in site.read("$all", login="admin"))

    eventually("an event expires", is_reclaimed)
    completed = site.await_scavenge().one("annals_scavenge_last_success_timestamp_seconds")
    assert abs(completed - time.time()) < 60, "the overdue alert cannot fire"

    # No scavenge has reclaimed the event that only the jump has expired.
    site.set_metadata("app-day", {})
    assert [event["id"] for event in site.read("app-day")] == [before["id"]]

    # A read by time is right, or is rejected.
    assert len(site.read("app-day", at=before["created"])) == 1
    assert len(site.read("app-other", at=site.read("app-other")[-1]["created"])) == 2
    status, body = site.request("/api/streams/app-other", at="1s")
    assert status == 400 and "ANN-3018" in str(body), body


def main(binary):
    with running_site(binary, 1, {"scavenge_schedule": "every 2s"}) as site:
        [node] = site.nodes
        site.set_metadata("app-day", {"$maxAge": DAY})
        site.set_metadata("app-second", {"$maxAge": 1})
        site.append("app-day", EVENT)
        jump_while_running(site, node)
        jump_while_stopped(site, node)


if __name__ == "__main__":
    main(sys.argv[1])
