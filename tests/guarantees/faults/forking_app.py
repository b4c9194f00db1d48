"""An application that is loaded and used once, and then forked: by gunicorn, or as a script by a process pool."""

import json
import multiprocessing
import os
import sys
import threading
from pathlib import Path

from claim_check import ClaimCheckError, Event, Producer, Published
from claim_check.outbox import Outbox, Staged

PRODUCER = Producer.from_environment()
OUTBOX = Outbox.from_environment()


def event_of(name):
    """The name is the ID, and says how the event is sent."""
    return Event.json({"name": name}, event_type="Invoiced", tenant_id="acme", message_id=name, sensitive="s3" in name)


def send(events):
    """The result or the error of each event."""
    way = events[0].message_id.partition("-")[0]
    try:
        if way == "batch":
            return PRODUCER.publish_batch(events)
        if way != "stage":
            return [PRODUCER.publish(events[0])]
        with OUTBOX.transaction() as tx:
            return [OUTBOX.stage(events[0], tx)]
    except ClaimCheckError as error:
        return getattr(error, "results", None) or [error]


def report(results):
    """The IDs of the events that the application takes for published."""
    return [result.message_id for result in results if isinstance(result, Published | Staged)]


def application(environ, start_response):
    """Send the events that the query names."""
    results = send([event_of(name) for name in environ["QUERY_STRING"].split(",")])
    start_response("200 OK", [("Content-Type", "application/json")])
    return [json.dumps({"process": os.getpid(), "published": report(results)}).encode()]


def task(events):
    return os.getpid(), send(events)


def keep_busy():
    """Use the parent's connections, locks and log during the forks. None of these events is accepted."""
    while not STOP.wait(0.02):
        for way in ("entry", "call"):
            send([event_of(f"{way}-inline-refusedBySqs-parent")])


for warm_up in ("entry", "call", "stage"):
    assert report(send([event_of(f"{warm_up}-s3-accepted-parent")]))
STOP = threading.Event()
BUSY = threading.Thread(target=keep_busy, daemon=True)
BUSY.start()

if __name__ == "__main__":
    file = Path(sys.argv[1])
    calls = [[event_of(name) for name in names] for names in json.loads(file.read_text())]
    with multiprocessing.get_context("fork").Pool(4, maxtasksperchild=10) as pool:
        answers = pool.map(task, calls, chunksize=1)
    STOP.set()
    BUSY.join()
    file.write_text(json.dumps([{"process": process, "published": report(results)} for process, results in answers]))
