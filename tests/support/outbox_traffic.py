"""An outbox whose application keeps staging events while its relay runs, on a simulated clock."""

import math
from collections import defaultdict
from typing import NamedTuple

from claim_check.errors import Unavailable
from claim_check.messages.delivery import SendResult
from claim_check.messages.envelope_codec import decode
from claim_check.outbox import Outbox
from claim_check.outbox.relay import PARALLEL, Relay
from claim_check.outbox.sweep import Sweep
from claim_check.payloads.writer import PayloadWriter
from claim_check.publish.parallel import ParallelCalls
from tests.support.outbox_world import BEFORE_SEND_SECONDS, BUCKET, REMAINING_SECONDS, event_of, relay_settings
from tests.support.producers import make_producer

TIMEOUT = 20
CALL_SECONDS = 0.02


class Arrival(NamedTuple):
    at: float
    destination: str
    name: str
    group: str | None


class Traffic:
    """Runs one relay process, and stands in for its queues. Times are in seconds since the start."""

    def __init__(self, world, monkeypatch, *destinations, parallel=PARALLEL):
        self.world = world
        self.call_seconds = dict.fromkeys(destinations, CALL_SECONDS)
        self.planned = defaultdict(list)
        self.sent = defaultdict(dict)
        self.calls = defaultdict(list)
        self._outages = {}
        self._arrivals = []
        self._began = world.clock.monotonic()
        runtime = world.runtime()
        urls = {name: f"https://sqs/0/{name}{'.fifo' if world.fifo else ''}" for name in destinations}
        writer = PayloadWriter(world.objects, bucket=BUCKET, before_send_seconds=BEFORE_SEND_SECONDS, runtime=runtime)
        producers = {
            name: make_producer(writer, world.queue, queue_url=url, runtime=runtime) for name, url in urls.items()
        }
        self._outbox = Outbox(producers, world.table, runtime=runtime)
        self.relay = Relay(world.table, self, relay_settings(urls), runtime=runtime, parallel=parallel)
        monkeypatch.setattr(ParallelCalls, "map", self._concurrently)
        monkeypatch.setattr(world.table, "wait", lambda _: False)

    @property
    def now(self):
        return self.world.clock.monotonic() - self._began

    def fail(self, destination, *, after=TIMEOUT, until=math.inf):
        self._outages[destination] = after, until

    def plan(self, destination, count, *, start=0, every=0.001, groups=1000):
        """Have the application stage events. Those with a negative time are a backlog."""
        for number in range(count):
            name = str(len(self.planned[destination]))
            group = f"group-{number % groups}" if self.world.fifo else None
            arrival = Arrival(start + number * every, destination, name, group)
            self.planned[destination].append(arrival)
            self._arrivals.append(arrival)
        self._arrivals.sort(reverse=True)

    def sweep_once(self):
        self.pass_time(0)
        return Sweep(self.relay).run(remaining_seconds=REMAINING_SECONDS, min_age_seconds=0)

    def sweep(self, *, until):
        while self.now < until:
            self.sweep_once()
            self.pass_time(1)

    def stream(self, *, until):
        while self.now < until:
            if not self.world.deliver(self.relay):
                self.pass_time(0.25)

    def longest_wait(self, destination):
        sent = self.sent[destination]
        return max(sent.get(arrival.name, math.inf) - max(0, arrival.at) for arrival in self.planned[destination])

    def pass_time(self, seconds):
        ends = self.now + seconds
        while self._arrivals and self._arrivals[-1].at <= ends:
            arrival = self._arrivals.pop()
            self._set_clock(arrival.at)
            with self._outbox.transaction() as tx:
                self._outbox.stage(event_of(arrival.name, group=arrival.group), tx, destination=arrival.destination)
        self._set_clock(ends)

    def send_batch(self, queue_url, messages):
        destination = queue_url.rpartition("/")[2].removesuffix(".fifo")
        self.calls[destination].append(self.now)
        fails_after, recovers_at = self._outages.get(destination, (0, -math.inf))
        if self.now < recovers_at:
            self.world.clock.advance(fails_after)
            raise Unavailable("no response")
        self.world.clock.advance(self.call_seconds[destination])
        for message in messages:
            name = decode(message.body).message_id
            assert name not in self.sent[destination]
            self.sent[destination][name] = self.now
        return [SendResult(sqs_message_id="sent")] * len(messages)

    def _concurrently(self, function, items):
        """Start each call at the same simulated time, and continue when the slowest has ended."""
        began = self.now
        slowest = 0
        results = []
        for item in items:
            results.append(function(item))
            slowest = max(slowest, self.now - began)
            self._set_clock(began)
        self.pass_time(slowest)
        return results

    def _set_clock(self, moment):
        self.world.clock.advance(moment - self.now)
