"""Why a function cannot start, from what Lambda and CloudWatch Logs return, and with the permissions at hand."""

import io
import json
from types import SimpleNamespace

import boto3
import pytest
from botocore.stub import Stubber

from claim_check.settings import ConsumerSettings, IngestSettings
from claim_check_ops.discovery import start_check
from claim_check_ops.discovery.inventory import DeployedFunction, DeploymentNotFound, new_inventory
from claim_check_ops.discovery.start_check import CannotStart, StartCheck
from claim_check_ops.shell import terminal

DENIED = ("AccessDeniedException", 403)
STARTED = {"batchItemFailures": []}


def error(kind, *frames, request_id="r-1"):
    """As Lambda's Python runtime returns and logs it."""
    trace = [f'  File "/var/task/{file}", line 3, in {name}\n    code\n' for file, name in frames]
    return {"errorMessage": "text", "errorType": kind, "requestId": request_id, "stackTrace": trace}


def init_report(phase, status, **more):
    return {"type": "platform.initReport", "record": {"phase": phase, "status": status, **more}}


OF_LIBRARY = error("InvalidSetting", ("claim_check/handlers.py", "handler"), ("claim_check/handlers.py", "make"))
OF_IMPORT = error("KeyError", ("entry.py", "<module>"), request_id="")
OF_BATCH = error(
    "Unavailable", ("claim_check/handlers.py", "handler"), ("claim_check/consume/consumer.py", "handle_lambda")
)


@pytest.fixture(autouse=True)
def printed_warnings():
    with new_inventory(terminal.warn):
        yield


@pytest.fixture
def reason(monkeypatch):
    """What is reported after these responses, all of which must be asked for."""
    monkeypatch.setattr(start_check, "PATIENCE_SECONDS", 0)
    monkeypatch.setattr(start_check, "RETRY_SECONDS", 0)
    session = boto3.Session("test", "test", region_name="us-east-1")
    lambda_, logs = (Stubber(session.client(service)) for service in ("lambda", "logs"))
    monkeypatch.setattr(
        start_check, "shared", lambda: SimpleNamespace(session=SimpleNamespace(client=lambda *_, **__: lambda_.client))
    )
    monkeypatch.setattr(start_check.aws, "client", lambda _: logs.client)

    def reason(invocations, searches=()):
        for result in invocations:
            if isinstance(result, tuple):
                lambda_.add_client_error("invoke", result[0], "text", result[1])
            else:
                failed = {"FunctionError": "Unhandled"} if "errorType" in result else {}
                lambda_.add_response("invoke", {"Payload": io.BytesIO(json.dumps(result).encode()), **failed})
        for records in searches:
            if isinstance(records, tuple):
                logs.add_client_error("filter_log_events", records[0])
            else:
                logs.add_response("filter_log_events", {"events": [{"message": json.dumps(one)} for one in records]})
        check = StartCheck(lambda: DeployedFunction("orders", {}))
        with lambda_, logs:
            for _ in (*invocations, *searches):
                check.poll()
                check._attempt.join()
        lambda_.assert_no_pending_responses()
        logs.assert_no_pending_responses()
        check.ended = True
        try:
            return check.poll()
        except CannotStart as failure:
            return str(failure).removeprefix("Function orders cannot start: ")

    return reason


@pytest.mark.parametrize(
    "invocations, expected",
    [
        ([OF_LIBRARY] * 2, "InvalidSetting: text"),
        ([OF_IMPORT] * 2, "KeyError: text (entry.py:3)"),
        ([{"errorType": "Runtime.OutOfMemory", "errorMessage": "killed"}] * 2, "Runtime.OutOfMemory: killed"),
        ([{"errorType": "Sandbox.Timedout", "errorMessage": "late"}], "Sandbox.Timedout: late"),
        ([("KMSAccessDeniedException", 502)] * 2, "KMSAccessDeniedException: text"),
        ([("TooManyRequestsException", 429), OF_LIBRARY, OF_LIBRARY], "InvalidSetting: text"),
        ([("ResourceNotReadyException", 502)] * 2, None),
        ([("ENINotReadyException", 502)] * 2, None),
        ([OF_LIBRARY, STARTED], None),
        ([error("IndexError", ("entry.py", "handler"))], None),
    ],
)
def test_start_failure_is_detected_by_invoking_the_function(reason, invocations, expected):
    assert reason(invocations) == expected


@pytest.mark.parametrize(
    "records, expected",
    [
        ([OF_LIBRARY] * 2, "InvalidSetting: text"),
        ([OF_IMPORT, init_report("init", "error"), OF_IMPORT], "KeyError: text (entry.py:3)"),
        (
            [init_report("invoke", "error", errorType="Runtime.ExitError")],
            "its initialization ended with Runtime.ExitError",
        ),
        ([init_report("init", "timeout"), init_report("invoke", "timeout")], "its initialization ended with timeout"),
        ([init_report("init", "timeout"), init_report("invoke", "success")], None),
        ([OF_LIBRARY], None),
        ([OF_BATCH, OF_BATCH, {"errorType": "of a line of the library"}, "text"], None),
    ],
)
def test_start_failure_is_found_in_the_logs_if_invoking_is_denied(reason, records, expected):
    assert reason([DENIED], [[], records]) == expected


def test_the_startup_check_names_both_permissions_when_lambda_and_cloudwatch_logs_deny_access(reason, capsys):
    assert reason([DENIED], [DENIED]) is None
    assert "lambda:InvokeFunction or logs:FilterLogEvents" in capsys.readouterr().err


def test_the_startup_check_gives_up_with_a_warning_when_the_lambda_function_lookup_is_denied(monkeypatch, capsys):
    def find():
        raise DeploymentNotFound("denied")

    monkeypatch.setattr(start_check, "PATIENCE_SECONDS", 0)
    check = StartCheck(find)
    check.poll()
    assert check.ended
    assert "lambda:ListFunctions" in capsys.readouterr().err


@pytest.mark.parametrize("settings", [ConsumerSettings, IngestSettings])
def test_the_alias_of_another_queue_is_not_checked(monkeypatch, settings):
    mappings = [
        {"FunctionArn": f"arn:aws:lambda:r:0:function:orders:{alias}", "EventSourceArn": f"arn:aws:sqs:r:0:{queue}"}
        for alias, queue in {"test": "test-orders", "live": "orders"}.items()
    ]
    monkeypatch.setattr(start_check.Inventory, "event_source_mappings", mappings)
    function = DeployedFunction("orders", settings.to_environment(queue_url="https://sqs/0/orders"))
    assert start_check.as_invoked(function).name == "orders:live"


def test_the_check_waits_for_a_function_that_hangs_for_30_minutes(monkeypatch):
    session = boto3.Session("test", "test", region_name="us-east-1")
    monkeypatch.setattr(start_check, "shared", lambda: SimpleNamespace(session=session))
    assert StartCheck(lambda: None)._lambda.meta.config.read_timeout > 30 * 60
