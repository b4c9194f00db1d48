"""What the CLI assumes about Lambda's logs."""

from claim_check_ops.discovery import start_check
from claim_check_ops.ui.message_pages import log_lines
from tests.aws.deployed_app import unique
from tests.aws.runner import expect, needs_aws


@needs_aws
def the_filter_pattern_finds_a_failed_platform_init_report(app):
    def has_report(records):
        reports = [record["record"] for record in records if record.get("type") == "platform.initReport"]
        # Without permission to invoke a function, the CLI relies on the report of the attempt during an invocation.
        return any(
            report.get("phase") == "invoke" and report.get("status", "success") != "success" for report in reports
        )

    _await_start_failure(app, "platform.initReport", has_report)


@needs_aws
def the_filter_pattern_finds_a_startup_error(app):
    _await_start_failure(app, "the startup error", lambda records: any(map(start_check._is_of_start, records)))


@needs_aws
def the_filter_pattern_finds_a_messages_log_lines(app):
    tenant = unique()
    app.produce("QueueProducer", tenant, "logged")
    row = app.settled_row(tenant)
    function = app.function("StandardConsumer")
    app.wait("the line about the commit", lambda: any(text == "committed" for *_, text in log_lines(function, row)))


def _await_start_failure(app, what, is_found):
    for _ in range(2):  # Lambda may not repeat a failed initialization until the next invocation
        failed, _ = app.eventually("an invocation", lambda: app.invoke_once("CannotStart", {}))
        expect("whether the function failed", failed, expected=True)
    function = app.function("CannotStart")
    app.wait(what, lambda: is_found(start_check._logged(function, since=app.logs_since)), only_on_aws=True)
