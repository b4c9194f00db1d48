"""What ``status --watch`` and the console read on each refresh, and what happens when a refresh fails."""

import re
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError
from flask import Flask

from claim_check.settings import WebhookSettings
from claim_check.testing.clock import START
from claim_check_ops.cli import status as status_command
from claim_check_ops.operations.status import components
from claim_check_ops.shell import aws
from claim_check_ops.ui import pages
from tests.support.status_world import DLQ, VARIABLES, VISIBLE, Command

pytestmark = pytest.mark.partly_slow(keep_every=3)

THROTTLED = ClientError({"Error": {"Code": "TooManyRequestsException"}}, "Read")


class Account(Command):
    """One webhook consumer, at 30 seconds past a minute. It counts the metrics and scans that were paid for."""

    def __init__(self, monkeypatch):
        super().__init__(monkeypatch)
        self.monkeypatch = monkeypatch
        self.now = START
        self.metrics = 0
        self.scans = 0
        self.failing = None
        for name in [*VARIABLES, "AWS_ENDPOINT_URL"]:
            monkeypatch.delenv(name, raising=False)
        webhooks = WebhookSettings.to_environment(table="endpoints", secret="unused")
        self.services.functions.functions = {"function": VARIABLES | webhooks}
        self.inbox.consumers = lambda **_: set()
        self.services.sqs.meta.endpoint_url = "https://sqs"
        self.services.cloudwatch.get_metric_data = self._get_metric_data
        monkeypatch.setattr("time.time", lambda: self.now)
        monkeypatch.setattr(aws, "client", self._client)
        monkeypatch.setattr(components, "DynamoDbEndpoints", lambda *_: SimpleNamespace(every=self._scan))

    def _client(self, service):
        if self.failing == service:
            raise THROTTLED
        return None if service == "dynamodb" else self.services.client(service)

    def _get_metric_data(self, **request):
        if self.failing == "metrics":
            raise THROTTLED
        if self.failing == "one metric":
            return {"MetricDataResults": [{"Id": "m0", "StatusCode": "InternalError", "Timestamps": [], "Values": []}]}
        self.metrics += len(request["MetricDataQueries"])
        return {"MetricDataResults": []}

    def _scan(self):
        if self.failing == "scan":
            raise THROTTLED
        self.scans += 1
        return []

    def watch(self, failures, *options, meanwhile=lambda: None):
        """Refresh once for each item of ``failures``, which names the read that fails or is None."""
        self.failing, *later = failures

        def sleep(seconds):
            if not later:
                raise KeyboardInterrupt
            self.now += seconds
            self.failing = later.pop(0)
            meanwhile()

        self.monkeypatch.setattr(status_command, "time", SimpleNamespace(sleep=sleep))
        code, out, errors = self.run("status", "--watch", *options)
        return code, re.findall(r"^(\w+): ", out, re.MULTILINE), errors


@pytest.fixture
def account(monkeypatch):
    return Account(monkeypatch)


@pytest.mark.parametrize("options, metrics", [([], 12), (["--json"], 12)])
@pytest.mark.parametrize("refreshes, minutes", [(6, 1), (7, 2), (18, 2)])
def test_watch_reads_metrics_and_endpoints_once_in_each_clock_minute(account, options, metrics, refreshes, minutes):
    assert account.watch([None] * refreshes, *options)[0] == 0
    assert (account.metrics, account.scans) == (metrics * minutes, minutes)


def test_queue_counts_stay_live(account):
    _, states, _ = account.watch([None, None], meanwhile=lambda: account.services.sqs.queues.update({DLQ: VISIBLE}))
    assert (states, account.metrics) == (["healthy", "unhealthy"], 12)


def test_nothing_is_cached_in_a_shell_that_points_to_the_emulator(account, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:1")
    account.watch([None] * 3)
    assert (account.metrics, account.scans) == (36, 3)


@pytest.mark.parametrize("read", ["metrics", "one metric", "scan"])
def test_a_failed_read_is_neither_cached_nor_hidden_by_an_earlier_minute(account, read):
    account.now += 25
    assert account.watch([None, read, None, None])[1] == ["healthy", "unknown", "healthy", "healthy"]
    assert (account.metrics, account.scans) == (24, 2)


@pytest.mark.parametrize("local, reads", [(False, 1), (True, 4)])
def test_the_consoles_pages_share_their_reads_except_on_the_emulator(account, local, reads):
    del account.services.functions.functions["function"]["CLAIM_CHECK_DLQ_URL"]
    app = Flask(pages.__name__)
    pages.Pages(app, local=local)
    paths = ["/", "/consumer?function=function"] * 2
    for minutes in (1, 2):
        with ThreadPoolExecutor(1 if local else len(paths)) as pool:
            assert set(pool.map(lambda path: app.test_client().get(path).status_code, paths)) == {200}
        assert account.metrics == 10 * reads * minutes
        account.now += 30


@pytest.mark.parametrize(
    "failures, code, shown", [([None, "lambda", None], 0, 2), ([None, None, "lambda"], 2, 2), (["lambda", None], 2, 0)]
)
def test_watch_outlasts_a_throttled_listing_after_its_first_success(account, failures, code, shown):
    exit_code, states, errors = account.watch(failures)
    assert (exit_code, states, errors.count("TooManyRequestsException")) == (code, ["healthy"] * shown, 1)


def test_an_aws_error_ends_only_the_first_refresh_and_exits_with_2(account):
    assert account.watch([None, "sqs", None])[:2] == (0, ["healthy", "healthy"])
    assert account.watch(["sqs", None])[:2] == (2, [])
