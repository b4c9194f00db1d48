"""Keeps freezegun away from modules that it would harm."""

import freezegun


def configure_freezegun():
    """Keep freezegun from reading every attribute of these modules, which imports what they load on demand.

    For the CDK, that takes a minute. Powertools' models can't be built with a frozen `datetime`, and that error would
    leave the time frozen for all later tests. pytest needs the real time for its durations.
    """
    freezegun.configure(extend_ignore_list=["aws_cdk", "aws_lambda_powertools", "_pytest.timing"])
