"""A worker that was replaced, and has not noticed, writes nothing that contradicts its successor."""

import json
import signal
import threading
import time

import pytest
from harness import PATIENCE, annals, until
from support import Sink, Worker, started, system


def has_given_up(worker):
    return "this worker is on standby" in worker.log.read_text()


def freeze(worker):
    worker.process.send_signal(signal.SIGSTOP)
    return lambda: worker.process.send_signal(signal.SIGCONT)


def test_a_replaced_worker_does_not_park_what_its_successor_has_delivered():
    sink = Sink("http", "timeout_seconds = 50\n[errors]\nattempts = 1")
    asked, replaced = threading.Event(), threading.Event()
    started.callback(replaced.set)

    def reject_the_first_request_late(*_):
        if not asked.is_set():
            asked.set()
            replaced.wait(PATIENCE)
            return 422, {}, []

    sink.system.answers[sink.name] = reject_the_first_request_late
    # So the first worker is not told that it has lost the connector.
    sink.allow_two_owners()
    sink.append(1)
    first = Worker()
    assert asked.wait(PATIENCE)
    # It reports that the receiver is slow, and then has nothing more to report.
    sink.wait(state="retrying")
    resume = freeze(first)
    Worker()
    sink.verify()
    replaced.set()
    resume()
    until("the first worker has noticed", lambda: has_given_up(first))
    assert sink("parked ls") == []


def test_a_replaced_worker_does_not_write_its_batch_beside_the_files_of_a_new_definition():
    sink = Sink("parquet")
    sink.allow_two_owners()
    sink.apply(sink.source, sink.target.replace("cut_seconds = 0", "cut_seconds = 5"))
    first = Worker()
    until("it has the connector", lambda: first.metric("state", "running"))
    sink.append(5)
    cut = time.monotonic() + 5
    until("it has read them", lambda: first.metric("lag_seconds") > 0 or sink.system.read(sink.name))
    resume = freeze(first)
    sink.apply(sink.source + "\nwhere = '.data.n > 0'", sink.target)
    Worker()
    sink.found()
    until("the batch of the first worker is due", lambda: time.monotonic() > cut)
    resume()
    until("the first worker has noticed", lambda: has_given_up(first))
    # On a slow machine, the first worker may have written before it was frozen.
    assert [data["n"] for data in sink.found()] in ([1, 2, 3, 4], [0, 1, 2, 3, 4])


@pytest.mark.parametrize("kind", ["parquet", "ndjson"])
def test_a_file_that_a_replaced_worker_has_announced_is_blocked(kind):
    sink = Sink(kind)
    sink.append(1)
    # The report of a worker that froze just before it wrote a file, which begins with an event that is still to come.
    [definitions] = annals("stream", "read", "$connectors", "--backwards", "--limit", 1)
    entry, day = definitions["data"][sink.name], time.strftime("%F", time.gmtime())
    extension = {"parquet": "parquet", "ndjson": "ndjson.zst"}[kind]
    directory, name = system(kind).directory / sink.name, f"date={day}/{sink.last + 1_000:020}.{extension}"
    file = {"directory": str(directory), "name": name, "generation": entry["generation"]}
    annals("stream", "append", f"$connector-{sink.name}", "--type", "T", "--data", json.dumps({"file": file}))
    worker = Worker()
    until("it has written", lambda: worker.metric("written_total"))
    assert (directory / name).exists()
    # The empty file is the newest one, and must not count as the checkpoint.
    worker.restart()
    sink.append(1)
    until("the next file is there", lambda: len(sink.system.read(sink.name)) >= 2)
    assert [data["n"] for data in sink.system.read(sink.name)] == [0, 1]
