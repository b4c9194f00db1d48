"""A deployed stack with its traffic and its pager."""

import json
import random
from collections import deque
from itertools import chain, count

from claim_check.outbox import Outbox
from claim_check.uploads.api import CONFIRM_ROUTE
from tests.support.paging.pager import Pager
from tests.support.simulation.clock import HOUR, MINUTE, _replace_default
from tests.support.simulation.functions import Function, QueueMapping
from tests.support.simulation.shop import APPLY_PUT, HANDLER, TENANT, Shop, event
from tests.support.upload_world import declaration

TRAFFIC = {"one a minute": MINUTE, "one an hour": HOUR, "a single message": float("inf")}
"""Seconds between messages."""


class Scene:
    """An incident changes these attributes, or the account.

    Attributes:
        send: Sends one message, in the way that is usual for the stack.
        work: What the handler does with each message, before it writes.
        consumer: The function that reads the queue, or the worker's task.
        queue: That queue.
    """

    def __init__(self, account, monkeypatch, app, *, database_url=None):
        """Deploy one of `apps`. Each backoff is as long as it can be."""
        _replace_default(monkeypatch, "random", lambda: 0.999)
        self.account = account
        self.monkeypatch = monkeypatch
        self.shop = Shop(account, monkeypatch)
        self.work = lambda *_: None
        self._numbers = count()
        monkeypatch.setattr(HANDLER.replace(":", "."), self._handle)
        monkeypatch.setattr(APPLY_PUT.replace(":", "."), lambda change, _stream, tx: self.work(change, tx))
        self.shop.deploy(app, database_url=database_url)
        self._run_tasks()
        (mapping,) = [mapping for mapping in account.mappings if isinstance(mapping, QueueMapping)]
        self.consumer = mapping.function
        self.queue = account.sqs.queue(mapping.configuration()["EventSourceArn"])
        self.send = self.publish
        if self.consumer.entry_point == "ingester":
            self.send = self.drop_file
            if self.queue.fifo:
                monkeypatch.setattr(account.buckets, "_notify", self._forward)
        self.pager = Pager(account)

    def start_traffic(self, traffic, *, seed=0):
        """Send a message now, and more as time passes. Returns the function that stops them.

        Besides `TRAFFIC`, there's "one every ten minutes", and "random arrivals" with the same average.
        """
        if traffic != "random arrivals":
            return self.account.every((TRAFFIC | {"one every ten minutes": 10 * MINUTE})[traffic], self.send)
        chance = random.Random(seed)
        draws = chain([0], iter(chance.random, None))
        return self.account.every(20, lambda: next(draws) < 20 / (10 * MINUTE) and self.send())

    def use_processes(self, count):
        """Spread the consumer's invocations over this many processes in turn. With None, each gets a new process."""
        function = self.consumer
        invoke = function.invoke
        idle = deque([None] * (count or 1))

        def invoke_in_turn(event):
            function._handler = idle.popleft()
            invocation = invoke(event)
            idle.append(function._handler if count else None)
            return invocation

        function.invoke = invoke_in_turn

    def publish(self, payload=b"small", **fields):
        if self.queue.fifo:
            fields["group_id"] = "group"
        self.shop.publish(fields.pop("message_id", self._next_id()), payload, **fields)

    def drop_file(self):
        self.account.aws.s3.put_object(Bucket="ingest", Key=self._next_id(), Body=b"small")

    def invoke_producer(self):
        self.account.function("producer").invoke({"tenantId": TENANT, "eventType": "OrderPlaced", "payload": {}})

    def confirm_upload(self):
        """Call the upload API, whose responses API Gateway counts."""
        body = json.dumps(declaration(eventType="OrderPlaced", messageId=self._next_id()))
        invocation = self.account.function("uploads").invoke({"routeKey": CONFIRM_ROUTE, "body": body})
        has_failed = invocation.error is not None or invocation.response["statusCode"] >= 500
        (stage,) = self.account.stack.of_type("AWS::ApiGatewayV2::Stage").values()
        self.pager.put("AWS/ApiGateway", "5xx", has_failed, ApiId=stage["ApiId"], Stage=stage["StageName"])

    def stage(self):
        stack = self.account.stack
        with self.account.process(stack.resolve(stack.template["Metadata"]["StageEnvironment"])):
            outbox = Outbox.from_environment()
            with outbox.transaction() as tx:
                outbox.stage(event(self._next_id(), b"small"), tx)

    def _handle(self, message, tx):
        self.work(message, tx)

    def _forward(self, notification):
        header = {"version": "0", "id": self._next_id(), "time": "2026-07-06T10:15:30Z"}
        assert self.account.function("ingest_forwarder").invoke(header | notification).error is None

    def _next_id(self):
        return f"event-{next(self._numbers)}"

    def _run_tasks(self):
        """A worker's threads need real time, so its consumer is run like a function, with the container's variables."""
        account = self.account
        for name, task in account.stack.of_type("AWS::ECS::TaskDefinition").items():
            variables = {entry["Name"]: entry["Value"] for entry in task["ContainerDefinitions"][0]["Environment"]}
            variables["CLAIM_CHECK_HANDLER"] = HANDLER
            properties = {"Handler": "consumer", "Timeout": 6 * HOUR, "Environment": {"Variables": variables}}
            account.functions[name] = Function(account, name, properties)
            source = {"FunctionName": name, "EventSourceArn": self.shop.queue.arn}
            account.mappings.append(QueueMapping(account, name, source))
