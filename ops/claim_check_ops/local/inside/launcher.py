"""The script that patches MiniStack and runs it. Its argument is the folder to unpack functions' code into."""

# ruff: noqa: PLC0415 - each import needs the steps before it
# mypy: disable-error-code="import-not-found"

import gc
import os
import signal
import sys
import threading
from pathlib import Path
from types import ModuleType


def main(code_folder: Path) -> None:
    gc.disable()  # until MiniStack is loaded, which leaves little garbage
    threading.Thread(target=_end_with_parent, daemon=True).start()
    _make_patches_importable()

    from claim_check_ops.local.inside import function_starts

    function_starts.fork_from_template()  # before MiniStack is imported, so that it sees only the patched `Popen`
    function_starts.unpack_once(code_folder)

    from ministack import app

    _patch(app)
    gc.freeze()
    gc.set_threshold(10_000)
    gc.enable()
    sys.argv = ["ministack"]
    app.main()


def _end_with_parent() -> None:
    """Kill the whole process group when the parent's pipe closes, as it does even if the parent is killed."""
    os.read(sys.stdin.fileno(), 1)
    os.killpg(os.getpgrp(), signal.SIGKILL)


def _make_patches_importable() -> None:
    """Put empty packages in place of those above this folder, whose dependencies this environment lacks."""
    local = Path(__file__).parents[1]
    for name, folder in {"claim_check_ops": local.parent, "claim_check_ops.local": local}.items():
        sys.modules[name] = ModuleType(name)
        sys.modules[name].__path__ = [str(folder)]


def _patch(app: ModuleType) -> None:
    from ministack.core import iam_evaluator, lambda_runtime
    from ministack.services import dynamodb, ec2, eventbridge, lambda_svc, s3, sns, sqs
    from ministack.services.cloudformation import provisioners

    from claim_check_ops.local.inside import answers, functions, resources, saved_code

    resources.stub_traffic_shifting(provisioners)
    resources.stub_networks(provisioners, ec2)
    resources.delete_only_empty_buckets(provisioners, s3)
    resources.update_mappings(provisioners, lambda_svc)
    resources.keep_fifo_topics(provisioners, sns, sqs)
    resources.accept_math_alarms(provisioners)
    resources.keep_names_in_nested_stacks(provisioners)

    answers.reject_other_websites(app)
    answers.add_event_versions(s3, eventbridge)
    answers.read_ranges_of_versions(s3)
    answers.check_presigned_signatures(s3)
    answers.reject_missing_keys(dynamodb)
    answers.match_policies_as_aws(iam_evaluator)
    answers.count_queue_calls(sqs)

    functions.pass_on_variables(lambda_runtime)
    functions.report_failed_starts(lambda_runtime)
    functions.empty_standard_input(lambda_runtime)
    functions.name_the_handler(lambda_runtime)
    functions.capture_logs(lambda_runtime)
    functions.take_one_message(lambda_svc)
    saved_code.install(lambda_runtime, Path.cwd())


if __name__ == "__main__":
    main(Path(sys.argv[1]))
