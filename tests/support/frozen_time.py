"""The `freeze_time` of freezegun, configured to leave some modules alone.

It reads every attribute of the other modules, which imports whatever they load on demand. For the CDK, that takes a
minute. Powertools' models can't be built with a frozen `datetime`, and that error would leave the time frozen for all
later tests. pytest needs the real time for its durations.
"""

import freezegun

freezegun.configure(extend_ignore_list=["aws_cdk", "aws_lambda_powertools", "_pytest.timing"])

freeze_time = freezegun.freeze_time
