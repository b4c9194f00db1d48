"""The log lines of a handler have the fields of its own message, whatever runs beside it."""

import json
import logging
import uuid

import pytest
from aws_lambda_powertools import Logger

from claim_check import Router
from claim_check.aws.powertools import PowertoolsTelemetry
from claim_check.testing import run
from tests.support.harness import TENANT, Fakes

IDS = [f"order-{number}" for number in range(5)]


def new_service():
    return f"service-{uuid.uuid4()}"


def lines_of(capsys):
    lines = map(json.loads, capsys.readouterr().out.splitlines())
    return [line for line in lines if "_aws" not in line]


def deliver_together(handler, *, concurrency=5, service=None):
    world = Fakes()
    if service:
        world.telemetry = PowertoolsTelemetry(service=service)
    for identity in IDS:
        world.send(world.envelope(identity=identity))
    world.deliver(world.consumer(handler, concurrency=concurrency))


def test_message_logger_adds_the_messages_fields_to_each_line(capsys):
    service = new_service()

    def handle(message, _tx):
        message.logger.debug("not shown")
        message.logger.info("booked %s", message.idempotency_key, total=3, filename="a.csv", extra={"lines": 2})

    deliver_together(handle, service=service)
    lines = lines_of(capsys)
    assert sorted(line["message"] for line in lines) == [f"booked {identity}" for identity in IDS]
    assert len({line["messageId"] for line in lines}) == 5
    expected = {"level": "INFO", "service": service, "tenantId": TENANT, "total": 3, "lines": 2, "filename_": "a.csv"}
    assert all(line.items() >= expected.items() for line in lines)


def test_message_logger_output_is_captured_by_caplog(caplog):
    run(lambda message, _: message.logger.info("booked", total=3, level=7, messageId=1), message_id="o-1")
    assert [(line.getMessage(), line.messageId, line.total) for line in caplog.records] == [("booked", "o-1", 3)]
    assert [(line.level_, line.messageId_, line.pathname) for line in caplog.records] == [(7, 1, __file__)]


def test_using_inject_lambda_context_on_a_handler_fails_with_a_suggested_fix():
    handle = Logger(service=new_service()).inject_lambda_context(lambda _message, _tx: None)
    router = Router()
    router.on("Event")(handle)
    for handler in (handle, router):
        error = str(run(handler, max_attempts=1).error)
        assert "remove decorators such as @logger.inject_lambda_context" in error
        assert error.endswith('default_child.handler = "MODULE.entry_point"')


@pytest.mark.parametrize("level, shown", [("debug", ["DEBUG", "INFO", "ERROR"]), ("WARNING", ["ERROR"])])
def test_powertools_log_level_is_honored_with_lambda_json_logging(capsys, monkeypatch, level, shown):
    monkeypatch.setenv("AWS_LAMBDA_LOG_LEVEL", "DEBUG" if level == "debug" else "INFO")
    monkeypatch.setenv("POWERTOOLS_LOG_LEVEL", level.upper())
    for name in ("boto3", "botocore", "urllib3"):
        monkeypatch.setattr(logging.getLogger(name), "level", logging.NOTSET)
    telemetry = PowertoolsTelemetry(service=new_service())
    for each in ("debug", "info", "error"):
        telemetry.log(each, "line")
    assert [line["level"] for line in lines_of(capsys)] == shown
    assert logging.getLogger("botocore").level == (logging.INFO if level == "debug" else logging.NOTSET)
