"""Finds out where the credentials lead, and rejects any account but the one that the user named."""

import re
from dataclasses import dataclass
from urllib.parse import urlsplit

from botocore.credentials import RefreshableCredentials
from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.failures import code_of
from claim_check.aws.session import shared
from claim_check_ops.local.embedded_aws import ACCOUNT_ID
from claim_check_ops.shell.aws import client, explained

_QUALIFIER = "hnb659fds"  # the default of `cdk bootstrap`
_AWS_HOST = re.compile(r".*\.(amazonaws\.(com|com\.cn|eu)|api\.aws|api\.amazonwebservices\.com\.cn)")

_RUN_MINUTES = 45
"""Enough for a run that passes, and less than the hour that new credentials last by default."""


class Rejected(Exception):
    """The command stops before it has created or deleted anything."""


@dataclass(frozen=True)
class Account:
    id: str
    region: str
    endpoint_url: str

    @property
    def is_emulator(self):
        return not _AWS_HOST.fullmatch(urlsplit(self.endpoint_url).hostname)

    @property
    def place(self):
        return "an emulator" if self.is_emulator else "AWS"

    @property
    def asset_bucket(self):
        return f"cdk-{_QUALIFIER}-assets-{self.id}-{self.region}"


def confirmed_account(wanted):
    """Return the credentials' account, if its ID is ``wanted``."""
    if not re.fullmatch(r"[0-9]{12}", wanted):
        raise Rejected("ACCOUNT must be an account's 12-digit ID. Fix: pass yours, as in ACCOUNT=123456789012")
    try:
        region = client("cloudformation").meta.region_name  # unlike STS, it requires a Region
        sts = client("sts")
        actual = sts.get_caller_identity()["Account"]
    except (BotoCoreError, ClientError) as error:
        raise Rejected(f"Your account can't be identified: {explained(error)}") from error
    except RuntimeError as error:  # how botocore reports that exported credentials have expired
        raise Rejected(f"Your account can't be identified: {error} Fix: sign in again") from error
    if actual != wanted:
        raise Rejected(
            f"Your credentials belong to account {actual}, not {wanted}. Fix: change the credentials or ACCOUNT"
        )
    account = Account(actual, region, sts.meta.endpoint_url)
    if account.is_emulator and account.id != ACCOUNT_ID:  # on an emulator, a run changes every role in the account
        raise Rejected(
            f"{account.endpoint_url} isn't a known AWS endpoint, and {actual} isn't the emulator's account. "
            "Fix: remove the custom endpoint from your shell or profile"
        )
    return account


def require_lasting_credentials():
    """Reject exported credentials that would expire before the cleanup. Nothing can renew them during a run."""
    credentials = shared().session.get_credentials()
    has_fixed_expiry = credentials.method == "env" and isinstance(credentials, RefreshableCredentials)
    if has_fixed_expiry and credentials.refresh_needed(_RUN_MINUTES * 60):
        raise Rejected(
            f"Your credentials expire within {_RUN_MINUTES} minutes (AWS_CREDENTIAL_EXPIRATION), so the run might not "
            "be able to remove its stack. Fix: sign in again and export the new credentials, or unset them and use a "
            "profile"
        )


def require_bootstrap(account):
    try:
        client("ssm").get_parameter(Name=f"/cdk-bootstrap/{_QUALIFIER}/version")
    except (BotoCoreError, ClientError) as error:
        if code_of(error) != "ParameterNotFound":
            raise Rejected(f"The bootstrap version can't be read: {explained(error)}") from error
        raise Rejected(
            f"Account {account.id} isn't bootstrapped in {account.region} with the default qualifier. "
            f"Fix: run npx cdk bootstrap aws://{account.id}/{account.region}"
        ) from error
