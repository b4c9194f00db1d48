"""The commands that findings suggest."""

import shlex


def claim_check(command: str, selector: str) -> str:
    """One of our commands, with the option that selects its component."""
    return f"claim-check {command} {selector}".rstrip()


def read_log(function: str | None, selector: str = "") -> str:
    """Prints the log of a function; for a worker, its inbox."""
    if function is None:
        return claim_check("inbox list", selector)
    return f"aws logs tail {_configuration_of(function, 'LoggingConfig.LogGroup')} --since 1h"


def revive_worker(log_group: str | None, selector: str) -> str:
    """Prints why a deployed worker has stopped; starts a worker that you run yourself."""
    if log_group:
        return f"aws logs tail {shlex.quote(log_group)} --since 1h"
    return claim_check("worker --handler MODULE:FUNCTION", selector)


def receive_from(url: str) -> str:
    """Prints a message of a queue."""
    return f"aws sqs receive-message --queue-url {url} --visibility-timeout 60 --message-attribute-names deadLettered"


def _configuration_of(function: str | None, query: str) -> str:
    """Commands with whole URLs and names of log groups would be too long for a terminal."""
    return f'"$(aws lambda get-function-configuration --function-name {function} --query {query} --output text)"'
