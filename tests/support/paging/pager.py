"""Collects a simulated account's metrics, and works out which notifications its alarms would have sent.

The library's metrics are the ones that it printed. AWS's are a model of the pages that `metric_sources` cites.
"""

from collections import Counter, defaultdict
from typing import NamedTuple

from tests.support.paging.evaluator import AS_BLANK, AS_ZERO, Sample, state_changes
from tests.support.simulation.clock import MINUTE

_SLEEP_MINUTES = 6 * 60
_WAKE_MINUTES = 15
"""An idle queue stops reporting after six hours, and starts again up to 15 minutes late."""

_POISON_RECEIVES = 3


class Change(NamedTuple):
    """A state change of the alarm with this ID."""

    minute: int
    alarm: str
    state: str
    notifies: bool


class Pager:
    """Counts minutes from the deployment."""

    def __init__(self, account):
        self._account = account
        self._samples = defaultdict(list)
        self._sampled_minute = None
        self._activity_seen = Counter()
        self._active_minute = Counter()
        self._silent_until = Counter()
        self._stop_sampling = account.every(MINUTE, self.sample_queues)

    def sample_hourly(self):
        """Speed up long waits. From now on, only the alarms with hourly periods see enough of SQS's metrics."""
        self._stop_sampling()
        self._stop_sampling = self._account.every(60 * MINUTE, self.sample_queues)

    @property
    def minute(self):
        return self._minute_of(self._account.clock.now())

    def put(self, namespace, name, value=1, **dimensions):
        self._samples[_key(namespace, name, dimensions)].append(Sample(self.minute, value))

    def sample_queues(self):
        """Report SQS's metrics, at most once a minute."""
        if self._sampled_minute == self.minute:
            return
        self._sampled_minute = self.minute
        mappings = [mapping.configuration() for mapping in self._account.mappings if mapping.function.enabled]
        polled = {mapping["EventSourceArn"] for mapping in mappings}
        for queue in self._account.sqs.queues.values():
            activity = Counter(kind for _, kind in queue.activity[self._activity_seen[queue] :])
            self._activity_seen[queue] = len(queue.activity)
            activity["empty"] += queue.arn in polled and not queue.receivable()
            if self._reports(queue, is_active=activity.total() or queue.messages):
                self._report(queue, activity)

    def changes(self, *, only=None, look_back=2, reading=AS_ZERO):
        """Each `Change` so far, in order, of all alarms or only of those with the given IDs."""
        samples = self._all_samples()

        def samples_of(metric):
            return samples[_key(metric.namespace, metric.name, metric.dimensions)]

        found = []
        for logical_id, alarm in self._account.stack.of_type("AWS::CloudWatch::Alarm").items():
            name = alarm.get("AlarmName", logical_id).split()[0]
            if only is None or name in only:
                minutes = state_changes(alarm, samples_of, until=self.minute, look_back=look_back, reading=reading)
                notifies = any(":sns:" in action for action in alarm.get("AlarmActions", ()))
                found += [Change(minute, name, "ALARM", notifies) for minute in minutes[::2]]
                found += [Change(minute, name, "OK", notifies) for minute in minutes[1::2]]
        return sorted(found)

    def pages(self, **options):
        """The changes that were sent to a topic. Without a ``reading``, the first must be the same under both."""
        pages = [change for change in self.changes(**options) if change.notifies]
        if pages and "reading" not in options:
            if_blank = self.pages(**options | {"only": {page.alarm for page in pages}, "reading": AS_BLANK})
            assert if_blank[:1] == pages[:1], "The first page depends on a metric that has never had a value."
        return pages

    def _reports(self, queue, *, is_active):
        was_asleep = self.minute - self._active_minute[queue] > _SLEEP_MINUTES
        if is_active:
            self._active_minute[queue] = self.minute
        if was_asleep:
            self._silent_until[queue] = self.minute + _WAKE_MINUTES
        return self.minute >= self._silent_until[queue]

    def _report(self, queue, activity):
        now = self._account.clock.now()
        aging = [message for message in queue.messages if queue.fifo or message.receives < _POISON_RECEIVES]
        values = {
            "ApproximateNumberOfMessagesVisible": len(queue.visible()),
            "ApproximateNumberOfMessagesNotVisible": len(queue.in_flight()),
            "ApproximateAgeOfOldestMessage": max((now - message.arrived_at for message in aging), default=0),
            "NumberOfMessagesReceived": activity["received"],
            "NumberOfMessagesSent": activity["sent"],
            "NumberOfEmptyReceives": activity["empty"],
        }
        for name, value in values.items():
            self.put("AWS/SQS", name, value, QueueName=queue.name)

    def _all_samples(self):
        samples = defaultdict(list, {key: list(series) for key, series in self._samples.items()})
        for datum in self._account.metrics:
            key = _key(datum.namespace, datum.name, datum.dimensions)
            samples[key].append(Sample(self._minute_of(datum.at), datum.value))
        for invocation in self._account.invocations:  # Lambda reports at the end, with the time of the start.
            start = self._minute_of(invocation.at)
            end = self._minute_of(invocation.at + invocation.seconds)
            for name, value in {"Errors": invocation.error is not None, "Throttles": 0}.items():
                key = _key("AWS/Lambda", name, {"FunctionName": invocation.function})
                samples[key].append(Sample(start, value, late=end - start))
        return samples

    def _minute_of(self, moment):
        return int((moment - self._account.started_at) // MINUTE)


def _key(namespace, name, dimensions):
    return namespace, name, frozenset(dimensions.items())
