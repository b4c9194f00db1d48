"""Isolates tenants by accessing each one's payloads with credentials that are scoped to that tenant.

The credentials come from a second role. With STS ``GetScopedCredentials``, the function's own role would need access to
every payload, and a handler that created its own client would get that access too.
"""

from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar, copy_context
from functools import lru_cache, partial
from typing import Any, Final

import botocore
from botocore.credentials import Credentials, DeferredRefreshableCredentials
from botocore.exceptions import BotoCoreError, ClientError

from claim_check.access.session_policy import MAX_POLICY_CHARACTERS, SHORTEN_POLICY, session_policy
from claim_check.aws.failures import code_of, credentials_fix, credentials_outage, kind_of
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients
from claim_check.errors import AccessDenied, Unavailable
from claim_check.private_apis.botocore_fixes import refresh_per_process
lazy from claim_check.payloads.ranges import ReadAhead
lazy from claim_check.settings import DropLocation, ForeignMessages
lazy from claim_check.stub_types import STSClient

_CACHED_TENANTS: Final = 10_000
"""How many tenants' credentials a process caches. Each entry takes about 4 KB."""

_SIGNING: Final[ContextVar[Credentials | None]] = ContextVar("signing", default=None)
"""The credentials to sign the current call with, or None to use the client's own."""

_ACCESS_KEY: Final[ContextVar[str | None]] = ContextVar("access_key", default=None)
"""The access key that the current call's latest request must have been signed with."""


class _TenantClient:
    """Wraps a shared client so that it signs requests with one tenant's credentials.

    A separate client for each tenant would cost 40 ms of CPU time and 1 MB of memory.
    """

    def __init__(self, client: Any, credentials: Credentials) -> None:
        self._client = client
        self._credentials = credentials

    def __getattr__(self, operation: str) -> Callable[..., Any]:
        context = copy_context()
        context.run(_SIGNING.set, self._credentials)
        return partial(context.run, getattr(self._client, operation))


def tenant_objects(
    clients: Clients,
    *,
    role: str,
    bucket: str,
    read_ahead: ReadAhead | None = None,
    foreign: ForeignMessages | None = None,
    load_from: Sequence[DropLocation] = (),
) -> Callable[[str], S3ObjectStore]:
    """Return a function that gives each tenant an object store, using ``role`` restricted to that tenant's payloads.

    Credentials are requested from STS when a tenant's payload is first needed. They last an hour, and are refreshed
    before they expire.
    """
    s3 = clients.s3
    s3.meta.events.register("before-sign.s3", _sign, unique_id="claim-check-tenant")
    s3.meta.events.register_first("before-send.s3", _check_signature, unique_id="claim-check-tenant-signature")

    @lru_cache(maxsize=_CACHED_TENANTS)
    def objects_of(tenant_id: str) -> S3ObjectStore:
        partition = role.split(":")[1]
        policy = session_policy(tenant_id, partition=partition, bucket=bucket, foreign=foreign, load_from=load_from)
        refresh = partial(_assume, clients, role, tenant_id, policy)
        credentials = DeferredRefreshableCredentials(refresh, "assume-role")
        refresh_per_process(credentials)
        client: Any = _TenantClient(s3, credentials)
        return S3ObjectStore(client, read_ahead=read_ahead)

    return objects_of


def _sign(request: Any, **_: object) -> None:
    if credentials := _SIGNING.get():
        frozen: Any = credentials.get_frozen_credentials()  # a refresh must not change the key before it's checked
        _ACCESS_KEY.set(frozen.access_key)
        signing = request.context.setdefault("signing", {})
        signing["request_credentials"] = Credentials(frozen.access_key, frozen.secret_key, frozen.token)


def _check_signature(request: Any, **_: object) -> None:
    """Stop a tenant's request if it has other credentials, because `_sign` relies on botocore's internals."""
    if _SIGNING.get() and f"Credential={_ACCESS_KEY.get()}/" not in str(request.headers.get("Authorization")):
        raise AccessDenied(
            f"botocore {botocore.__version__} did not sign an S3 request with the tenant's credentials, so the request "
            "was not sent. Fix: upgrade claim-check-sqs, or pin an earlier boto3 in the handler's requirements"
        )


def _assume(clients: Clients, role: str, tenant_id: str, policy: str) -> Mapping[str, str]:
    """Assume the role for a tenant, and return the credentials in the format that botocore's refresh expects.

    This runs while an S3 request is being signed. botocore errors from STS are converted to the library's errors, so
    that they aren't mistaken for S3 errors.
    """
    sts: STSClient = clients.client("sts")
    session = f"tenant-{tenant_id}"[:64]  # CloudTrail records this name with each request
    try:
        given = sts.assume_role(RoleArn=role, RoleSessionName=session, Policy=policy)["Credentials"]
    except (ClientError, BotoCoreError) as error:
        if outage := credentials_outage(error, "STS"):
            raise outage from error
        if kind_of(error) == "transient":
            raise Unavailable(f"STS did not return the tenant's credentials ({code_of(error)})") from error
        if len(policy) > MAX_POLICY_CHARACTERS or code_of(error) == "PackedPolicyTooLarge":
            raise AccessDenied(
                f"STS rejected the tenant's session policy of {len(policy)} characters ({code_of(error)}). It allows "
                f"at most {MAX_POLICY_CHARACTERS}, and fewer if they compress poorly. Fix: {SHORTEN_POLICY}"
            ) from error
        grant = "allow sts:AssumeRole on the payload role, and check the trust policy of that role"
        fix = credentials_fix(error) or grant
        raise AccessDenied(
            f"STS denied the request for the tenant's credentials ({code_of(error)}). Fix: {fix}"
        ) from error
    return {
        "access_key": given["AccessKeyId"],
        "secret_key": given["SecretAccessKey"],
        "token": given["SessionToken"],
        "expiry_time": given["Expiration"].isoformat(),
    }
