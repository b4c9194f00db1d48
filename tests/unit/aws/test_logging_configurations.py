"""``dictConfig`` and ``fileConfig`` disable every logger that exists, but must not hide the library's failures."""

import io
import json
import logging.config
import subprocess
import sys
import uuid

import pytest
from aws_lambda_powertools import Logger

from claim_check import Producer
from claim_check.aws import wiring
from claim_check.aws.powertools import PowertoolsTelemetry
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings
from claim_check.testing import run
from tests.support.harness import Fakes
from tests.support.publisher_shell import INLINE, VARIABLES, publisher_shell

INI = "[loggers]\nkeys=root\n[handlers]\nkeys=\n[formatters]\nkeys=\n[logger_root]\nhandlers="

PUBLISHER = """
import io, logging.config
import claim_check.aws.stacks, claim_check.aws.s3, claim_check.webhooks.handler
from claim_check import testing

print([name for name in logging.root.manager.loggerDict if name.startswith("claim_check")])
logging.config.dictConfig({"version": 1})
file = io.BytesIO(b"order,cents")
file.read(6)
testing.run(lambda message, tx: None, file)
"""


@pytest.fixture(params=["dictConfig", "fileConfig"])
def configure(request, monkeypatch):
    def apply():
        for logger in logging.root.manager.loggerDict.values():
            if isinstance(logger, logging.Logger):
                monkeypatch.setattr(logger, "disabled", logger.disabled)  # restores it after the test
        with pytest.MonkeyPatch.context() as patch:  # keeps pytest's handlers attached and open
            patch.setattr(logging.root, "handlers", [])
            patch.setattr(logging, "_handlerList", [])
            if request.param == "dictConfig":
                logging.config.dictConfig({"version": 1})
            else:
                logging.config.fileConfig(io.StringIO(INI))

    return apply


@pytest.fixture
def variables(monkeypatch, tmp_path):
    with publisher_shell(monkeypatch, tmp_path):
        yield VARIABLES | {
            "CLAIM_CHECK_SERVICE": f"billing-{uuid.uuid4()}",
            "CLAIM_CHECK_CONSUMER": "billing",
            "CLAIM_CHECK_INBOX_TABLE": "inbox",
            "CLAIM_CHECK_INBOX_TTL_SECONDS": "86400",
        }


def logged_levels(capsys):
    return [line["level"] for line in map(json.loads, capsys.readouterr().out.splitlines()) if "level" in line]


def book_and_fail(message, _tx):
    message.logger.debug("below the level")
    message.logger.info("Booking")
    raise KeyError("cents")


def deliver(handler, runtime):
    world = Fakes()
    world.telemetry = runtime.telemetry
    world.send(world.envelope())
    world.deliver(world.consumer(handler))


@pytest.mark.parametrize("create", [wiring.consumer, wiring.worker])
def test_the_handlers_line_and_the_error_are_logged(variables, configure, capsys, create):
    consumer = create(ConsumerSettings.from_environment(variables), handler=book_and_fail)
    configure()
    deliver(book_and_fail, consumer._runtime)
    assert logged_levels(capsys) == ["INFO", "ERROR"]
    assert logging.getLogger("botocore").disabled


def test_the_error_is_logged_if_logging_is_configured_during_the_message(variables, configure, capsys):
    def handle(_message, _tx):
        configure()
        raise KeyError("cents")

    deliver(handle, wiring.consumer(ConsumerSettings.from_environment(variables), handler=handle)._runtime)
    assert logged_levels(capsys) == ["ERROR"]


def test_a_logger_that_the_application_passes_stays_disabled(variables, configure, capsys):
    runtime = Runtime(telemetry=PowertoolsTelemetry(service="billing", logger=Logger(service=str(uuid.uuid4()))))
    wiring.consumer(ConsumerSettings.from_environment(variables), handler=book_and_fail, runtime=runtime)
    configure()
    deliver(book_and_fail, runtime)
    assert logged_levels(capsys) == []


def test_a_publishers_standard_output_gets_no_new_lines(variables, configure, capsys):
    producer = Producer.from_environment(variables)
    producer.publish_batch([INLINE])
    assert logged_levels(capsys) == ["INFO"]
    configure()
    producer.publish_batch([INLINE])
    producer._telemetry.emit()
    assert logged_levels(capsys) == []


def test_a_handlers_lines_still_reach_caplog(configure, caplog):
    run(lambda message, _: message.logger.info("before"))
    configure()
    run(lambda message, _: message.logger.info("after"))
    assert caplog.messages == ["before", "after"]


def test_importing_creates_no_logger_so_a_publishers_warning_appears():
    done = subprocess.run([sys.executable, "-c", PUBLISHER], capture_output=True, text=True, check=True)
    assert "seek(0)" in done.stderr
    assert done.stdout == "[]\n"
