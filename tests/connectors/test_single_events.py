"""One bad event does not block the others, and operators can skip or replay it alone."""

import json
import time

import pytest
from harness import annals, sql, until
from support import Sink, Worker, load

FAILURES = {"500": lambda: (500, {}, []), "404": lambda: (404, {}, []), "closed": lambda: 1 / 0}


def origins(sink):
    return [event["origin"] for event in sink("parked ls")]


def test_a_timer_is_delivered_once_it_has_fired_and_not_when_it_is_set():
    sink = Sink("http")
    Worker()
    for number, delay in (1, "3d"), (0, "1s"):
        event = ["--type", "Counted", "--data", json.dumps({"n": number, "s": 0})]
        annals("timer", "set", f"{sink.name}-0", f"timer{number}", "--in", delay, *event)
    until("the fired event has come", lambda: sink.system.read(sink.name))
    assert [data["n"] for data in sink.system.read(sink.name)] == [0]


@pytest.mark.parametrize("failure", FAILURES)
def test_an_event_that_fails_while_others_are_accepted_is_parked(failure):
    sink, attempts = Sink("http", "[errors]\nattempts = 3"), []
    sink.system.answers[sink.name] = lambda data, _: data["n"] == 7 and (attempts.append(7) or FAILURES[failure]())
    sink.append(1_500 if failure == "500" else 50)
    Worker()
    until("the connector has seen a failure", lambda: len(attempts) >= 2)
    sink.append(1)
    sink.verify(without=[7])
    assert origins(sink) == [f"0@{sink.name}-7"] and len(attempts) >= 3
    # A replay that fails again blocks nothing either.
    sink("parked retry")
    sink.append(1)
    sink.verify(without=[7])
    sink.wait(parked=1)


@pytest.mark.parametrize("is_outage", [False, True])
def test_a_backlog_that_fills_the_window_does_not_hide_the_other_streams(is_outage):
    sink, failed = Sink("http", "[errors]\nattempts = 2"), []
    sink.system.answers[sink.name] = lambda data, _: (
        (is_outage or data["n"] == 0) and (failed.append(data["n"]) or (500, {}, []))
    )
    # 20 MB wait for the first event. Two events of another stream follow.
    for n in range(23):
        data = {"n": n, "s": n // 21, "padding": "x" * (1_000_000 if 0 < n < 21 else 0)}
        sink.last, sink.count = load([{"stream": f"{sink.name}-{data['s']}", "data": data}]), n + 1
    Worker()
    if is_outage:
        until("the other stream has failed too", lambda: failed.count(21) >= 3)
        assert set(failed) == {0, 21}
        del sink.system.answers[sink.name]
    sink.verify(without=[] if is_outage else [0])
    assert origins(sink) == ([] if is_outage else [f"0@{sink.name}-0"])


@pytest.mark.parametrize("status", [500, 502])
def test_an_outage_that_begins_while_an_event_is_slow_does_not_park_it(status):
    sink, failures = Sink("http", "[errors]\nattempts = 2"), []

    def answer(data, _):
        if data["n"] == 0:
            until("the later event is accepted", lambda: sink.system.read(sink.name))
            failures.append(status)
            return status, {}, []

    sink.system.answers[sink.name] = answer
    sink.append(2)
    Worker()
    until("it has outlasted its attempts", lambda: len(failures) >= 5 or origins(sink))
    assert origins(sink) == []
    del sink.system.answers[sink.name]
    sink.verify()


def test_an_outage_parks_nothing():
    sink, failures = Sink("http", "in_flight = 1\n[errors]\nattempts = 1"), []
    sink.system.answers[sink.name] = lambda data, _: data["n"] >= 10 and (failures.append(time.time()) or (500, {}, []))
    sink.append(20)
    Worker()
    until("each event has failed several times", lambda: len(failures) >= 40)
    del sink.system.answers[sink.name]
    sink.verify()
    assert sink.status["parked"] == 0


def test_an_event_that_stops_the_connector_is_skipped_and_nothing_is_repeated():
    sink = Sink("http", "[errors]\nattempts = 3\nthen = 'stop'")
    sink.system.answers[sink.name] = lambda data, _: data["n"] == 7 and (500, {}, [])
    sink.append(520)
    worker = Worker()
    assert sink.wait(state="stopped")["error"].startswith(f"0@{sink.name}-7: 500")
    worker.restart()
    sink("parked drop", "--event", f"0@{sink.name}-7", "--yes")
    sink.verify(without=[7])
    assert sink.status["parked"] == 0


def test_parked_events_are_skipped_and_replayed_singly():
    sink = Sink("postgres", "[errors]\nattempts = 1")
    sql(f"alter table {sink.name} add constraint large check (n > 3)")
    sink.append(6)
    worker, event = Worker(), lambda n: f"0@{sink.name}-{n}"
    sink.wait(parked=4)
    # One that fails again moves to the end of the list.
    sink("parked retry", "--event", event(0))
    until("it is parked again", lambda: origins(sink) == [event(n) for n in (1, 2, 3, 0)])
    sql(f"alter table {sink.name} drop constraint large")
    sink("parked retry", "--event", event(2))
    worker.restart()
    sink("parked drop", "--event", event(3), "--yes")
    sink.wait(parked=2)
    assert origins(sink) == [event(1), event(0)]
    sink.verify(without=[0, 1, 3])
    sink("parked retry")
    sink.wait(parked=0)
    sink.verify(without=[3])
