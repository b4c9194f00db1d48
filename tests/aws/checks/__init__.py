"""The checks, in the order of the report. Each is a function that takes a `DeployedApp`.

To add a check, write a public function in one of these modules. Checks run concurrently, so give each its own tenant
or object key. If its subject is AWS's own behavior, decorate it with `needs_aws`. A check can return a sentence about
what it observed, which becomes its row's detail.

The checks cover these things, which the emulator can't show:

- The permissions that only AWS requires for event source mappings, missing objects, and batch sends.
- The deployed lifecycle rules, a read from Glacier Instant Retrieval, two alarms, and what metric math assumes.
- Presigned uploads, timestamps of multipart objects, S3's events in EventBridge, DynamoDB's transaction errors,
  receives and moves in FIFO queues, the 12-hour limit on visibility, paging of queue lists, and Lambda's startup logs.
- Running on arm64.
- What CloudFormation does to a ``load_from`` bucket's notifications in the upgrade from 0.22.

Neither they nor the emulator cover these:

- The permissions for failed invocations, encryption headers, and KMS keys.
- An object's expiry, or its move to cold storage.
- The operator's permissions for ``find``, and KMS denying access to a function's variables.
- Whether Lambda's ``/tmp`` has extended attributes, without which the library tracks downloads in a hidden file.
- A rerun just as its payload is deleted.

These files aren't named ``test_*``, so pytest never runs them.
"""

from tests.aws.checks import (
    cloudwatch_assumptions,
    dynamodb_assumptions,
    event_assumptions,
    features,
    guarantees,
    lambda_assumptions,
    routes,
    s3_assumptions,
    sqs_assumptions,
    upgrade,
    verification,
)


def _checks_in(*modules):
    """Return the public functions that the modules define."""
    return [
        member
        for module in modules
        for name, member in vars(module).items()
        if not name.startswith("_") and getattr(member, "__module__", None) == module.__name__
    ]


PHASES = [
    _checks_in(routes),
    _checks_in(
        guarantees,
        features,
        s3_assumptions,
        event_assumptions,
        dynamodb_assumptions,
        sqs_assumptions,
        lambda_assumptions,
        cloudwatch_assumptions,
    ),
    _checks_in(verification),  # alone, because it hides other messages while it searches a dead-letter queue
    _checks_in(upgrade),  # last, because it updates the stack
]
