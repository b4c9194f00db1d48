"""Turns on all log levels for the user's code in the Lambda functions that ``claim-check local up`` runs.

This module runs at the start of each Python Lambda function. As in Lambda, the root logger gets a handler before any of
the function's modules is imported. Packages outside the user's code log only warnings and errors.
"""

import json
import logging
import os
from typing import Final

OWN_LOCATION: Final = "localLocation"
"""The log record field that marks a record as coming from user code, even if it used the library's logger."""


def log_every_level(own_code: list[str]) -> None:
    """Configure logging to print all messages that the user's code logs, including DEBUG messages.

    ``own_code`` lists the user's top-level files and packages. If the list is empty, everything in the function's
    bundle except the ``claim_check`` library is treated as user code.
    """
    root = os.environ["LAMBDA_TASK_ROOT"] + os.sep
    make_record = logging.getLogRecordFactory()

    def make_marked_record(*arguments: object, **options: object) -> logging.LogRecord:
        record = make_record(*arguments, **options)
        top_level = record.pathname.removeprefix(root).partition(os.sep)[0]  # empty for files outside the bundle
        if top_level in own_code or (not own_code and top_level not in {"", "claim_check"}):
            setattr(record, OWN_LOCATION, f"{record.module}:{record.lineno}")
        return record

    logging.setLogRecordFactory(make_marked_record)
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter("%(levelname)s %(name)s: %(message)s"))
    handler.addFilter(lambda record: record.levelno >= logging.WARNING or hasattr(record, OWN_LOCATION))
    logging.basicConfig(level=logging.DEBUG, handlers=[handler])
    for name in ("boto3", "botocore", "s3transfer", "urllib3"):  # too noisy at DEBUG
        logging.getLogger(name).setLevel(logging.WARNING)
    if "LOG_LEVEL" not in os.environ:
        os.environ.setdefault("POWERTOOLS_LOG_LEVEL", "DEBUG")


if __name__ == "__main__" and "LOCAL_OWN_CODE" in os.environ:
    log_every_level(json.loads(os.environ["LOCAL_OWN_CODE"]))
