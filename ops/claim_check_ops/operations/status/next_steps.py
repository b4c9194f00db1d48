"""Builds the shell command that each finding suggests as the next step."""

from claim_check_ops.shell.suggestions import suggest, suggest_aws


def read_log(function: str | None, selector: str = "") -> str:
    """Return a shell command that prints a Lambda function's logs.

    ``function`` is None for a consumer that runs outside Lambda. There are then no Lambda logs to print, so the command
    lists the consumer's inbox instead.
    """
    if function is None:
        return suggest("inbox list", selector=selector)
    return suggest_aws(  # the log group's name may be too long to print, so the command looks it up
        'aws logs tail "$(aws lambda get-function-configuration --function-name {} '
        '--query LoggingConfig.LogGroup --output text)" --since 1h',
        function,
    )


def revive_worker(log_group: str | None, selector: str) -> str:
    """Return a command that prints a stopped worker's logs or, if it has no log group, starts a worker."""
    if log_group:
        return suggest_aws("aws logs tail {} --since 1h", log_group)
    return suggest("worker --handler MODULE:FUNCTION", selector=selector)


def receive_from(url: str) -> str:
    """Return a command that prints one message from a queue."""
    return suggest_aws(
        "aws sqs receive-message --queue-url {} --visibility-timeout 60 --message-attribute-names deadLettered", url
    )
