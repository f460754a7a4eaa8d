"""Prints the events of flights.py for `annals log import`, each with the time at which it happened in 2013.

    examples/flights/python examples/flights/history.py | annals log import --file -

Times in a log never decrease, so import them into a new node, before anything else is written.
"""

import argparse
import json
from datetime import datetime, timedelta

from flights import ARRIVED, DEPARTED, DIVERTED, Source

# The events of the flights that were scheduled for January, with which the table begins.
JANUARY_EVENTS = 53_487
EVENTS_HELP = "default: January; 700000 is the year. With other values, the last day is incomplete"


def timed_events(source):
    """Yields each event with its time.

    The table has no time for a cancellation or a diversion. They get the time of the scheduled and
    of the actual departure. An arrival is the departure plus the time in the air.
    """
    time = None
    for expected in source.in_order:
        new = expected.new
        data = json.loads(new.data)
        # The second event of a flight directly follows the first.
        if new.type == ARRIVED:
            time += timedelta(minutes=data["air_time"])
        elif new.type != DIVERTED:
            delay = data["dep_delay"] if new.type == DEPARTED else 0
            time = datetime.fromisoformat(data["time_hour"]) + timedelta(minutes=data["minute"] + delay)

        event = {
            "stream": expected.stream,
            "id": str(new.id),
            "type": new.type,
            "created": time.strftime("%Y-%m-%dT%H:%M:%SZ"),
            "data": data,
            "metadata": json.loads(new.metadata),
        }
        yield event["created"], json.dumps(event, separators=(",", ":"))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--events", type=int, default=JANUARY_EVENTS, help=EVENTS_HELP)
    source = Source(parser.parse_args().events)
    # The sort is stable, so a diversion stays after its departure.
    for _, line in sorted(timed_events(source), key=lambda pair: pair[0]):
        print(line)


main()
