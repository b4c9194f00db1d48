"""The checks, in the order of the report. Each is a function that takes a `DeployedApp`.

A check can return a sentence about what it observed, which becomes its row's detail.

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
