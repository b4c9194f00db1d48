"""AWS clients for the requests that decide whether a run leaves anything behind."""

from botocore.config import Config

from claim_check.aws.session import config_for, shared

_PERSISTENT = Config(retries={"mode": "standard", "total_max_attempts": 15})


def persistent_client(service):
    """Create a client that retries a throttled or lost request for about two minutes."""
    return shared().session.client(service, config=config_for(service).merge(_PERSISTENT))
