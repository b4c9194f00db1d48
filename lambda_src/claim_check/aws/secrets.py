"""Reads the webhook signing secret from Secrets Manager."""

from functools import lru_cache
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.failures import code_of
from claim_check.errors import Unavailable


@lru_cache(maxsize=1)
def secret(client: Any, arn: str, _minute: int = 0) -> str:
    """Return a secret's value. Pass the current minute as ``_minute``, so that the cached value expires each minute."""
    try:
        return str(client.get_secret_value(SecretId=arn)["SecretString"])
    except (ClientError, BotoCoreError) as error:
        raise Unavailable(f"Secrets Manager did not return the webhook secret: {code_of(error)}") from None
