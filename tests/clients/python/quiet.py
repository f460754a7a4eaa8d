"""An application for tests/clients/dead-machine. It only subscribes, to a stream that is mostly idle.

The channels of one Python process share their connection. In liveness.py, the appends therefore
keep the subscription's connection busy. Here, only keepalive can detect a dead machine.
"""

import os
import sys
import time

from kurrentdbclient import KurrentDBClient

STREAM = "quiet"
RETRY_PAUSE = 0.1  # seconds

client = KurrentDBClient(os.environ["ANNALS_URL"])
last_revision = None
while True:
    try:
        # The client resumes after `stream_position`.
        for event in client.subscribe_to_stream(STREAM, stream_position=last_revision):
            last_revision = event.stream_position
            print(f"subscription {last_revision}", flush=True)
    except Exception as error:
        print(f"{time.strftime('%T')} subscription: {error!r}", file=sys.stderr, flush=True)
    time.sleep(RETRY_PAUSE)
