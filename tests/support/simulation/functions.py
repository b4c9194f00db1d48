"""Lambda: the real entry points with the template's variables, and the mappings that invoke them."""

import base64
import io
import math
import sys
import uuid
from dataclasses import dataclass
from types import SimpleNamespace

from tests.support.lambda_runtime import new_entry_point
from tests.support.simulation.clock import DAY

_STREAM_RETENTION = DAY


class _Killed(SystemExit):
    """Unwinds the stack of a process that Lambda has ended."""


def _reject_call(*_):
    raise _Killed


@dataclass(kw_only=True)
class Invocation:
    """One call of a function, which began at ``at``."""

    at: float
    function: str
    event: object = None
    seconds: float = 0
    response: object = None
    error: Exception | None = None


class Function:
    """A function with one instance, which stays warm.

    Attributes:
        enabled: Whether its mappings and schedules invoke it.
        variables: Its environment. Call `restart` after you change it.
    """

    def __init__(self, account, logical_id, properties):
        self.name = logical_id
        self.arn = account.stack.arn(logical_id)
        self.entry_point = properties.get("Handler", "").rpartition(".")[2]
        self.variables = properties.get("Environment", {}).get("Variables", {})
        self.timeout = properties.get("Timeout", 3)
        self.enabled = True
        self._account = account
        self._properties = properties
        self._handler = None
        self._ends_at = 0

    def configuration(self):
        return self._properties | {"FunctionName": self.name, "FunctionArn": self.arn}

    def restart(self):
        """Make the next invocation a cold start."""
        self._handler = None

    def invoke(self, event):
        now = self._account.clock.now
        invocation = Invocation(at=now(), function=self.name, event=event)
        self._ends_at = invocation.at + self.timeout
        context = SimpleNamespace(
            aws_request_id=str(uuid.uuid4()),
            get_remaining_time_in_millis=lambda: self.remaining_seconds() * 1000,
        )
        # Lambda's own variables would make all simulated functions share the notes that a consumer keeps in /tmp.
        variables = {"POWERTOOLS_METRICS_DISABLED": "false", "_HANDLER": f"claim_check.handlers.{self.entry_point}"}
        with self._account.process(variables | self.variables):
            try:
                self._handler = self._handler or new_entry_point(self.entry_point)
                invocation.response = self._handler(event, context)
            except Exception as error:  # noqa: BLE001 - Lambda reports any error
                invocation.error = error
            except _Killed:
                invocation.error = TimeoutError(f"Task timed out after {self.timeout} seconds")
                self._account.before_call.remove(_reject_call)
                self.restart()
        invocation.seconds = now() - invocation.at
        self._account.invocations.append(invocation)
        return invocation

    def remaining_seconds(self):
        return self._ends_at - self._account.clock.now()

    def time_out(self):
        """End the current invocation at its timeout. Cleanup code can neither call AWS nor emit metrics."""
        self._account.clock.advance(self.remaining_seconds())
        self._account.before_call.append(_reject_call)
        sys.stdout = io.StringIO()  # `Account.process` restores it
        raise _Killed


class _Mapping:
    def __init__(self, account, logical_id, properties):
        self.function = account.functions[properties["FunctionName"]]
        self._account = account
        self._properties = properties | {"UUID": logical_id, "FunctionArn": self.function.arn}
        self._source = properties["EventSourceArn"]

    def configuration(self):
        return self._properties | {"State": "Enabled" if self.function.enabled else "Disabled"}


class QueueMapping(_Mapping):
    """Polls a queue, one batch at a time and without a batching window."""

    def due_at(self):
        queue = self._account.sqs.queue(self._source)
        now = self._account.clock.now()
        if queue.receivable():
            return now
        return min((message.visible_at for message in queue.messages if message.visible_at > now), default=math.inf)

    def run(self):
        """Deliver one batch, and delete the messages that succeeded."""
        queue = self._account.sqs.queue(self._source)
        records = [lambda_record(queue, message) for message in queue.receive(self._properties.get("BatchSize", 10))]
        if not records:
            return
        invocation = self.function.invoke({"Records": records})
        if invocation.error:
            return
        failed = {failure["itemIdentifier"] for failure in invocation.response["batchItemFailures"]}
        for record in records:
            if record["messageId"] not in failed:
                queue.delete(record["receiptHandle"])


class StreamMapping(_Mapping):
    """Delivers each record of a table's stream once."""

    def due_at(self):
        return self._account.clock.now() if self._stream() else math.inf

    def run(self):
        oldest = self._account.clock.now() - _STREAM_RETENTION
        records = [record for record in self._stream() if record["dynamodb"]["ApproximateCreationDateTime"] > oldest]
        self._stream().clear()
        if records:
            self.function.invoke({"Records": records})

    def _stream(self):
        return self._account.tables.streams[self._source.split("/")[1]]


def lambda_record(queue, message):
    attributes = {}
    for name, attribute in message.attributes.items():
        attributes[name] = {"dataType": attribute["DataType"], "stringValue": attribute.get("StringValue")}
        if "BinaryValue" in attribute:
            attributes[name]["binaryValue"] = base64.b64encode(attribute["BinaryValue"]).decode()
    return {
        "eventSource": "aws:sqs",
        "eventSourceARN": queue.arn,
        "messageId": message.id,
        "receiptHandle": message.receipt_handle,
        "body": message.body,
        "attributes": message.to_api()["Attributes"],
        "messageAttributes": attributes,
    }
