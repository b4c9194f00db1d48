"""Sends events and files through the deployed app, and checks that each one is applied."""

import json
from contextlib import contextmanager, suppress

import urllib3

from claim_check_ops.local.embedded_aws import ACCOUNT_ID, REGION
from claim_check_ops.local.waiting import wait_until
from claim_check_ops.shell.aws import event_source_mappings
from tests.guarantees.changes.app import FIRST, MAX_ATTEMPTS, folder_of
from tests.support.deployed import run_command

_BUSY_SECONDS = 240
_ARRIVAL_SECONDS = 5
"""How long an event can still be on its way to a queue after all queues were found empty."""


class Traffic:
    """The traffic of one stack, from its first deployment on.

    An event is owed to the consumers that get its kind both before and after the deployment that is in progress. Other
    consumers may apply it once, or not at all.
    """

    def __init__(self, aws, stack):
        """``stack`` is replaced after each deployment."""
        self._aws = aws
        self._http = urllib3.PoolManager(ca_certs=str(aws.ca_bundle))  # polls without a TLS handshake each time
        self.stack = stack
        self._round = 0
        self._owed = set()
        self._denials = []

    def send(self, before, after):
        """Send one of everything, while the stack is between two versions."""
        self._send(before, after, reached=before.reached() & after.reached())

    def send_to_all(self, version):
        """Send one of everything after the last deployment, when no consumer may be left out."""
        self._send(version, version, reached=set(version.consumers))

    def repeat_first_round(self, version):
        """Send the events and files from before the first change again. No consumer may apply them twice."""
        for partner in sorted(version.uploading_partners()):
            self._drop_file(partner, 1)
        self._publish(1)

    def catch_up(self):
        """Enqueue the files that no rule delivered."""
        done = run_command(self._aws, "catch-up", "--since", "1h", "--go")
        assert done.returncode == 0, done.stdout + done.stderr

    def _send(self, before, after, *, reached):
        self._round += 1
        if before.partners:
            self._drop_files(before, after)
        for result in self._publish(self._round):
            kind = result["tenant"], result["event_type"]
            consumers = reached & before.accepting(*kind) & after.accepting(*kind)
            self._owed |= {f"{consumer} {result['name']}" for consumer in consumers}

    def _publish(self, round_number):
        """Return the events that were published, and note the others."""
        function = self.stack.physical_id("PublisherFunction", resource_type="AWS::Lambda::Function")
        response = self._aws.lambda_.invoke(FunctionName=function, Payload=json.dumps({"round": round_number}))
        results = json.load(response["Payload"])
        assert "FunctionError" not in response, results
        denied = [result for result in results if result["error"]]
        self._denials += [f"publishing {result['name']} is denied: {result['error']}" for result in denied]
        return [result for result in results if not result["error"]]

    def _drop_files(self, before, after):
        """A new partner starts to upload as soon as the deployment begins."""
        for partner in sorted(before.uploading_partners() | after.uploading_partners()):
            key = self._drop_file(partner, self._round)
            if partner in before.loaded_partners() & after.loaded_partners():
                self._owed.add(f"{FIRST} {key}")

    def _drop_file(self, partner, round_number):
        bucket = self.stack.physical_id("Drops", resource_type="AWS::S3::Bucket")
        key = f"{folder_of(partner)}{round_number}.csv"
        self._aws.s3.put_object(Bucket=bucket, Key=key, Body=json.dumps(key).encode())
        return key

    @contextmanager
    def backlog(self):
        """Keep the messages in their queues until the block ends."""
        self._set_polling(enabled=False)
        yield
        self._set_polling(enabled=True)

    def _set_polling(self, *, enabled):
        for mapping in event_source_mappings(self._aws.lambda_):
            self._aws.lambda_.update_event_source_mapping(UUID=mapping["UUID"], Enabled=enabled)

    def restart_consumers(self):
        """A warm function keeps its tenants' credentials, which would hide that it can no longer get any."""
        for mapping in event_source_mappings(self._aws.lambda_):
            name = mapping["FunctionArn"].rpartition(":")[2]
            variables = self._aws.lambda_.get_function_configuration(FunctionName=name)["Environment"]["Variables"]
            changed = {"Variables": {**variables, "ROUND": str(self._round)}}
            self._aws.lambda_.update_function_configuration(FunctionName=name, Environment=changed)

    def settle(self):
        """Wait until each message is done, or has outlived its attempts because of ``retry_for``."""
        self._wait_until(lambda waiting: all(message["ReceiveCount"] > MAX_ATTEMPTS for message in waiting))

    def drain(self):
        self._wait_until(lambda waiting: not waiting)

    def _wait_until(self, is_done):
        polled = [mapping["EventSourceArn"].rpartition(":")[2] for mapping in event_source_mappings(self._aws.lambda_)]
        wait_until(lambda: is_done(self._waiting(polled)), what="the consumers", timeout=_BUSY_SECONDS, interval=0.1)

    def _messages(self):
        """By the name of their queue. Receives nothing."""
        response = self._http.request("GET", f"{self._aws.endpoint_url}/_ministack/sqs/messages")
        queues = response.json()["messages"][ACCOUNT_ID][REGION]
        return {url.rpartition("/")[2]: messages for url, messages in queues.items()}

    def _waiting(self, polled):
        messages = self._messages()
        return [message for queue in polled for message in messages[queue]]

    def _applied(self):
        table = self.stack.physical_id("Applied", resource_type="AWS::DynamoDB::Table")
        pages = self._aws.dynamodb.get_paginator("scan").paginate(TableName=table)
        return {item["pk"]["S"]: int(item["times"]["N"]) for page in pages for item in page["Items"]}

    def failures(self):
        """The denied publishes and the dead letters so far."""
        messages = self._messages()
        dead_letters = [
            f"dead-lettered in {name}: {json.dumps(message['MessageAttributes'])}"
            for name, url in self.stack.resources.items()
            if self.stack.types[name] == "AWS::SQS::Queue" and ("DeadLetter" in name or "Undelivered" in name)
            for message in messages[url.rpartition("/")[2]]
        ]
        return self._denials + dead_letters

    def miscounts(self):
        """The events that are missing or were applied twice, once all messages are done."""
        with suppress(TimeoutError):
            wait_until(lambda: self._owed <= self._applied().keys(), what="late events", timeout=_ARRIVAL_SECONDS)
        self.drain()
        applied = self._applied()
        missing = [f"never applied: {event}" for event in sorted(self._owed - applied.keys())]
        return missing + [f"applied {times} times: {event}" for event, times in applied.items() if times != 1]
