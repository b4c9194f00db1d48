"""Formats the results as a Markdown table that is safe to paste into a bug report."""

import re
from collections import Counter
from importlib.metadata import version

from claim_check_ops.operations.verify.checks import without_accounts

_CALLER = re.compile(r"arn:[\w-]+:(?:iam|sts)::\d+:(?:user|federated-user|assumed-role)/(?!cc-test-)\S+")
"""A principal that isn't one of the run's roles. Its name can be a person's."""

_CREDENTIAL = re.compile(r"(?i:(?<=x-amz-security-token[:=])|(?<=x-amz-signature=))[^\s&'\"]+|A[KS]IA[A-Z0-9]{16}")
"""Errors can quote a presigned URL or a signed request. An access key's ID encodes its account's ID."""

_MAX_DETAIL = 500


def table(account, results):
    counts = Counter(result.outcome for result in results)
    return "\n".join(
        [
            f"claim-check-sqs {version('claim-check-sqs')} on {account.place}, in {account.region}: "
            + ", ".join(f"{count} {outcome}" for outcome, count in counts.items()),
            "",
            "| Test | Result | Seconds | Detail |",
            "|---|---|--:|---|",
            *(f"| {one.name} | {one.outcome} | {one.seconds:.0f} | {_cell(one.detail)} |" for one in results),
        ]
    )


def error_list(errors):
    heading = "The functions logged these errors. The tests cause some of them on purpose."
    return "\n".join([heading, "", *(f"- {_cell(error)}" for error in errors)])


def _cell(text):
    safe = without_accounts(_CALLER.sub("CALLER", _CREDENTIAL.sub("REDACTED", text)))
    return " ".join(safe.split())[:_MAX_DETAIL].replace("|", r"\|")
