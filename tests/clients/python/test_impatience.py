"""Calls that run out of time together, because the node stands still for a moment.

That is the node's fault and not theirs. Whatever else goes over their connection goes on.
"""

import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from kurrentdbclient import KurrentDBClient
from kurrentdbclient.exceptions import GrpcDeadlineExceededError
from support import ANY, event, make_live, subscribed

pytestmark = pytest.mark.skipif(not os.environ.get("ANNALS_NODE_PID"), reason="needs the process of the only node")

READS = 40


@pytest.mark.parametrize("rounds", [1, 10])
def test_reads_that_time_out_together_end_nobody_elses_subscription(url, rounds):
    node = int(os.environ["ANNALS_NODE_PID"])
    with KurrentDBClient(url) as client, ThreadPoolExecutor(READS) as pool:
        stream = make_live(client, 1)
        together = threading.Barrier(READS)

        def read(_):
            together.wait()
            for _ in range(rounds):
                with pytest.raises(GrpcDeadlineExceededError):
                    client.get_stream(stream, timeout=0.2)

        with subscribed(client.subscribe_to_stream(stream)) as subscriber:
            subscriber.wait_events(1)
            os.kill(node, signal.SIGSTOP)
            try:
                list(pool.map(read, range(READS)))
            finally:
                os.kill(node, signal.SIGCONT)
            client.append_event(stream, event=event(), current_version=ANY)
            assert len(subscriber.wait_events(2)) == 2
            assert not subscriber.ended
