"""What a check can do with the deployed app."""

import hashlib
import json
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.failures import code_of, kind_of
from claim_check.aws.session import shared
from claim_check.dynamodb.client import DynamoDbItems
from claim_check.errors import Unavailable
from claim_check.inbox_stores import inbox_table
from claim_check.settings import ConsumerSettings
from claim_check_ops.discovery import inventory
from claim_check_ops.operations.verify.consumers import record_of
from claim_check_ops.shell.aws import client, listed
from tests.aws.account import Account
from tests.aws.runner import Mismatch, Stopped, expect
from tests.support.waiting import wait_until

_AWS_SECONDS = 15 * 60
"""The longest wait on AWS, where new roles, rules, and mappings take minutes to work, and alarms to fire."""

_EMULATOR_SECONDS = 120
_CLOCK_SKEW_SECONDS = 5 * 60
_INVOCATIONS = threading.Semaphore(2)  # leaves most of a new account's ten executions to the consumers
_PATIENT = Config(read_timeout=120, retries={"total_max_attempts": 1})


def unique():
    """Return a new name for a tenant, an event, or an object."""
    return f"t{uuid.uuid4().hex}"


def sha256(content):
    return hashlib.sha256(content.encode() if isinstance(content, str) else content).hexdigest()


@cache  # Lambda allows few such calls a second
def _deployed_function(name):
    return inventory._function(client("lambda").get_function_configuration(FunctionName=name))


@dataclass(frozen=True)
class DeployedApp:
    """The deployed stack.

    Attributes:
        patience: The deadline of each wait, in seconds.
        upgrade: The cloud assembly that the stack is updated with.
        logs_since: Where to start searching logs, in epoch seconds. Without a start, AWS can return many empty pages.
    """

    account: Account
    name: str
    outputs: Mapping[str, str]
    patience: float
    lambda_: object
    upgrade: Path | None = None
    logs_since: float = field(default_factory=lambda: time.time() - _CLOCK_SKEW_SECONDS)
    stopping: threading.Event = field(default_factory=threading.Event)
    observed: list = field(default_factory=list)

    @classmethod
    def connect(cls, account, name, outputs, upgrade):
        patience = _EMULATOR_SECONDS if account.is_emulator else _AWS_SECONDS
        return cls(account, name, outputs, patience, shared().session.client("lambda", config=_PATIENT), upgrade)

    def wait(self, what, probe, *, only_on_aws=False):
        """Poll until ``probe`` returns something, and return that. With ``only_on_aws``, the emulator gets one try.

        Throttling and lost connections don't end the wait. Some Regions allow only five log searches a second.
        """
        outages = []

        def unless_stopping():
            if self.stopping.is_set():
                raise Stopped
            try:
                return probe()
            except (BotoCoreError, ClientError, Unavailable) as error:
                if not isinstance(error, Unavailable) and kind_of(error) != "transient":
                    raise
                outages.append(error)
                return None

        interval = 0.5 if self.account.is_emulator else 3
        timeout = 0 if self.account.is_emulator and only_on_aws else self.patience
        try:
            return wait_until(unless_stopping, what=what, timeout=timeout, interval=interval)
        except TimeoutError as error:
            if outages:
                raise TimeoutError(f"{error} {len(outages)} tries failed, most recently with: {outages[-1]}") from error
            raise

    def eventually(self, what, attempt):
        """Repeat ``attempt`` while it raises `Mismatch`, and return its result."""
        mismatches = []

        def probe():
            try:
                return [attempt()]
            except Mismatch as mismatch:
                mismatches.append(mismatch)
                return None

        try:
            return self.wait(what, probe)[0]
        except TimeoutError as timeout:
            raise Mismatch(" ".join(map(str, [timeout, *mismatches[-1:]]))) from timeout

    # --- Functions --------------------------------------------------------------------------------------------------

    def invoke(self, function, request):
        """Invoke a function until it succeeds, because its role may be too new. The request must be safe to repeat."""

        def attempt():
            failed, result = self.invoke_once(function, request)
            if failed:
                raise Mismatch(f"{result.get('errorType')}: {result.get('errorMessage')}")
            return result

        return self.eventually(f"{function} to succeed", attempt)

    def invoke_once(self, function, request):
        """Return whether the function failed, and its result. If Lambda throttles the call, raise `Mismatch`."""
        try:
            with _INVOCATIONS:
                response = self.lambda_.invoke(FunctionName=self.outputs[function], Payload=json.dumps(request))
                return "FunctionError" in response, json.loads(response["Payload"].read() or "null")
        except ClientError as error:
            if code_of(error) in {"TooManyRequestsException", "ResourceConflictException", "ServiceException"}:
                raise Mismatch(code_of(error)) from error
            raise

    def produce(self, function, tenant, text):
        """Publish a tenant's only event through a `ProducerFunction`. The event's ID is the tenant's name."""
        event = {"tenantId": tenant, "messageId": tenant, "eventType": "Tested"}
        self.invoke(function, event | {"payloadText": json.dumps(text), "contentType": "application/json"})
        return sha256(json.dumps(text))

    def function(self, name):
        return _deployed_function(self.outputs[name])

    def consumer(self, pipeline="Standard"):
        return ConsumerSettings.from_environment(self.function(f"{pipeline}Consumer").variables)

    def command(self, *arguments):
        command = [sys.executable, "-m", "claim_check_ops", *arguments]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
            try:
                while not self.stopping.is_set():
                    try:
                        stdout, stderr = process.communicate(timeout=1)  # each command has its own deadline
                    except subprocess.TimeoutExpired:
                        continue
                    return subprocess.CompletedProcess(arguments, process.returncode, stdout, stderr)
                raise Stopped
            finally:
                process.kill()

    # --- Outcomes ---------------------------------------------------------------------------------------------------

    def effects(self, subject):
        """Return what the handlers have committed for a tenant or an object's key, in order."""
        row = DynamoDbItems(shared().dynamodb).get(self.outputs["Results"], {"pk": subject})
        return row["effects"] if row else []

    def expect_effects(self, subject, expected):
        self.wait(
            f"the handler to commit effect number {len(expected)}", lambda: len(self.effects(subject)) >= len(expected)
        )
        expect("effects", self.effects(subject), expected)

    def settled_row(self, tenant, *, pipeline="Standard", sqs_message_id=None):
        """Wait until a pipeline has completed or dead-lettered a tenant's only event, and return its row."""
        settings = self.consumer(pipeline)
        inbox = inbox_table(settings.inbox_table)
        event = {"tenant_id": tenant, "idempotency_key": tenant, "sqs_message_id": sqs_message_id}

        def settled():
            row = record_of(inbox, consumer=settings.consumer, **event)
            return row if row and row.state in {"COMPLETED", "DEAD_LETTERED"} else None

        return self.wait("the event to be completed or dead-lettered", settled)

    def log(self, function):
        """Return the stream's name and the fields of each JSON line that a function has logged, oldest first."""
        search = {"logGroupName": self.function(function).log_group, "startTime": int(1000 * self.logs_since)}
        events = listed(client("logs"), "filter_log_events", "events", **search)
        return [
            (event["logStreamName"], json.loads(event["message"]))
            for event in sorted(events, key=lambda event: event["timestamp"])
            if event["message"].startswith("{")
        ]

    def observe(self):
        """Return the bodies of all messages that have reached the observer queue. Several checks share them."""
        sqs = shared().sqs
        url = self.outputs["Observer"]
        for message in sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10, WaitTimeSeconds=1).get("Messages", []):
            self.observed.append(message["Body"])
            sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
        return list(self.observed)
