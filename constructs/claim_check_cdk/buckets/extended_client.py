"""Options for accepting messages from other producers, and a bucket for Amazon's Extended Client Libraries."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, TypeGuard, cast

from aws_cdk import Duration
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_s3 as s3
from constructs import Construct

from claim_check.spec.object_keys import TENANT_PLACEHOLDER
from claim_check_cdk.base.arguments import checks_arguments
from claim_check_cdk.base.shared import shared_facts
from claim_check_cdk.base.tokens import known
from claim_check_cdk.base.validation import Mistakes, describe
from claim_check_cdk.buckets.bucket_policies import grant_objects
from claim_check_cdk.buckets.buckets import make_bucket
from claim_check_cdk.buckets.sender_bucket import SenderBucket, check_prefix, common_prefix, key_pattern
from claim_check_cdk.policies.grants import with_key
from claim_check_cdk.queues.retained_for_queues import PlannedQueue, RetainedForQueues
from claim_check_cdk.retention_plan import RetentionPlan


@checks_arguments()
@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignMessages:
    """Selects which messages a pipeline accepts from producers that don't use this library.

    Attributes:
        tenant_id: The tenant for messages that don't specify one. By default, those messages are dead-lettered.
        event_type: The event type for messages that don't specify one. By default, those messages are dead-lettered.
        event_version: The payload's schema version, for messages that don't specify one.
        buckets: The buckets that these messages can point to. The consumer reads only these buckets and the pipeline's
            own bucket. Lifecycle rules are checked for buckets that your app creates. For an imported bucket, a warning
            tells you what the bucket needs.
        prefix: The key prefix to allow in each of ``buckets``. It doesn't apply to an `ExtendedClientBucket`, which has
            its own prefix. ``{tenant}/`` stands for the message's tenant. If the prefix has no ``{tenant}``, only
            claims from ``tenant_id`` can point under it. By default, the whole bucket is allowed.
        any_tenant: Whether claims from any tenant can point under a prefix that has no ``{tenant}``. You're then
            trusting the producer to name the right tenant for each key.
        content_type: The content type for messages that don't specify one. Defaults to ``text/plain; charset=utf-8``.
        id_field: The top-level field that holds each event's ID, for a producer that sends plain JSON objects. The
            whole body is then the payload. If nothing names its tenant or type, they're ``default`` and ``Message``.
        decode: Your decoder for any other message format, as ``package.module:function`` in the handler's package. It
            takes a `claim_check.foreign.RawMessage` and returns a `claim_check.foreign.Decoded` or None.
        detect_formats: Whether to recognize hand-written claims, CloudEvents, and EventBridge events. On by default,
            unless the pipeline accepts plain bodies or has an ``id_field``.
        allow_unverified: Whether to accept messages that have no ID and no checksum, like those from Amazon's Extended
            Clients.
        plain_bodies: With ``allow_unverified``, whether to treat a body in no known format as a small payload. Pass
            False if your clients always offload to S3, so that a malformed message is never mistaken for data.
    """

    tenant_id: str | None = None
    event_type: str | None = None
    event_version: int = 1
    buckets: Collection[s3.IBucket | ExtendedClientBucket] = ()
    prefix: str = ""
    any_tenant: bool = False
    content_type: str | None = None
    id_field: str | None = None
    decode: str | None = None
    detect_formats: bool | None = None
    allow_unverified: bool = False
    plain_bodies: bool = True

    def settings(self) -> dict[str, object]:
        """Return these options as consumer settings (`claim_check.settings.ForeignMessages`).

        Unset options are None, so that they take up no space in the function's environment.
        """
        settings = {
            "tenant_id": self.tenant_id,
            "event_type": self.event_type,
            "event_version": self.event_version,
            "buckets": [f"{bucket.bucket_name}/{prefix}" for bucket, prefix in map(self._location, self.buckets)],
            "allow_unverified": self.allow_unverified,
            "plain_bodies": self.plain_bodies,
            "content_type": self.content_type or None,
            "any_tenant": self.any_tenant or None,
            "id_field": self.id_field,
            "decode": self.decode,
            "detect_formats": self.detect_formats,
        }
        return {name: value for name, value in settings.items() if value is not None}

    def sources(self, scope: Construct) -> list[ExtendedClientBucket | SenderBucket]:
        """Return a construct for each entry in ``buckets``.

        A plain ``s3.IBucket`` is wrapped in a new construct under ``scope``. The wrapper adds no resources.
        """
        sources: list[ExtendedClientBucket | SenderBucket] = []
        for index, source in enumerate(self.buckets):
            if _is_plain(source):
                reader = SenderBucket(scope, f"SenderBucket{index}", bucket=source, prefix=self.prefix)
                shared_facts(scope, "foreign readers").add(source, reader)
                sources.append(reader)
            else:
                sources.append(cast("ExtendedClientBucket", source))
        return sources

    @property
    def keys_name_tenants(self) -> bool:
        """Whether every bucket's prefix contains ``{tenant}``."""
        return all(TENANT_PLACEHOLDER in prefix for _, prefix in map(self._location, self.buckets))

    def _location(self, source: Any) -> tuple[s3.IBucket, str]:
        return (source, self.prefix) if _is_plain(source) else (source.bucket, source.prefix)


def _is_plain(source: s3.IBucket | ExtendedClientBucket) -> TypeGuard[s3.IBucket]:
    """``isinstance`` works neither with CDK interfaces nor with an app's own copy of a construct."""
    return hasattr(source, "bucket_arn")


def check_foreign(
    mistakes: Mistakes,
    foreign: ForeignMessages | None,
    event_types: Mapping[str, Collection[int]] | None,
    tenants: Collection[str] | None,
) -> None:
    if foreign is None:
        return
    for argument, name in (("tenant_id", foreign.tenant_id), ("event_type", foreign.event_type)):
        if name is not None:
            fix = "pass the value to use for messages that don't specify one"
            mistakes.require_name(f"foreign.{argument}", name, fix)
    if foreign.event_version < 1:
        mistakes.add("foreign.event_version", foreign.event_version, "must be 1 or more", "leave it out")
    if foreign.id_field == "":
        mistakes.add("foreign.id_field", "", "must name a field", 'pass a name such as "id"')
    event_type = known(foreign.event_type)
    version = foreign.event_version
    if event_types is not None and event_type is not None and version not in event_types.get(event_type, ()):
        limit = "must be listed in event_types, or every such message is dead-lettered"
        mistakes.add("foreign.event_type", f"{event_type}:{version}", limit, "add it to event_types")
    tenant_id = known(foreign.tenant_id)
    if tenants is not None and tenant_id is not None and tenant_id not in tenants:
        limit = "must be listed in tenants, or every such message is dead-lettered"
        mistakes.add("foreign.tenant_id", tenant_id, limit, "add it to tenants")
    _check_buckets(mistakes, foreign)


def _check_buckets(mistakes: Mistakes, foreign: ForeignMessages) -> None:
    check_prefix(mistakes, "foreign.prefix", foreign.prefix)
    if foreign.prefix and not any(map(_is_plain, foreign.buckets)):
        limit = "has no effect unless foreign.buckets contains an s3.IBucket"
        fix = "add the producer's bucket, or pass the prefix to the ExtendedClientBucket"
        mistakes.add("foreign.prefix", repr(foreign.prefix), limit, fix)
    if foreign.tenant_id is None and not foreign.any_tenant and not foreign.keys_name_tenants:
        limit = (
            "the pipeline must know which tenant owns the payloads in foreign.buckets, so that no message can read "
            "another tenant's data"
        )
        fix = (
            f"pass tenant_id if there is one tenant, put {TENANT_PLACEHOLDER}/ in the prefix if the keys contain the "
            "tenant, or else set any_tenant=True"
        )
        mistakes.add("foreign.tenant_id", None, limit, fix)


@checks_arguments()
class ExtendedClientBucket(RetainedForQueues):
    """A bucket for the payloads that Amazon's SQS and SNS Extended Clients offload.

    ::

        senders = ExtendedClientBucket(stack, "Senders")
        senders.grant_put(role)
        foreign = ForeignMessages(tenant_id="acme", event_type="Sale", buckets=[senders], allow_unverified=True)
        ClaimCheckPipeline(stack, "Sales", handler="sales.handler:handle", handler_package="sales", foreign=foreign)

    These clients write unconditionally, under random keys, which a `PayloadBucket` doesn't allow. Like a
    `PayloadBucket`, this bucket is encrypted, blocks public access, and requires TLS. Its expiration is computed from
    the queues that you pass to `retain_for`, and it's retained when you remove it from the stack.

    Attributes:
        bucket: The underlying S3 bucket.
        prefix: The key prefix of its payloads.
    """

    def __init__(
        self,
        scope: Construct,
        construct_id: str,
        *,
        bucket: s3.IBucket | None = None,
        prefix: str = "",
        expiration: Duration | None = None,
        encryption_key: kms.IKey | None = None,
        access_logs_bucket: s3.IBucket | None = None,
        access_logs_prefix: str = "extended-client-bucket/",
    ) -> None:
        """Create a bucket for the payloads of Amazon's Extended Clients, or use one that they already write to.

        Args:
            scope: The parent construct, usually your stack.
            construct_id: An ID that is unique within ``scope``.
            bucket: An existing bucket to use. Its policy, lifecycle rules, access logs, and encryption don't change. By
                default, a new bucket is created.
            prefix: The key prefix of the payloads. End it with a slash to select a folder. ``{tenant}/`` stands for the
                message's tenant. By default, the whole bucket is used.
            expiration: How long payloads are kept, in whole days. It must cover the longest time for which a message
                could still be processed from any queue that you pass to `retain_for`. For a new bucket, it defaults to
                that time. For an existing bucket, it's required.
            encryption_key: The bucket's customer managed KMS key. By default, a new bucket uses S3 managed keys, and an
                existing one uses ``bucket.encryption_key``.
            access_logs_bucket: Where to send server access logs. By default, access isn't logged.
            access_logs_prefix: The key prefix for log files in ``access_logs_bucket``.

        Raises:
            InvalidSettingsError: One or more arguments are invalid. The message lists each one with its fix.
        """
        super().__init__(scope, construct_id, argument="expiration", given=expiration)
        mistakes = Mistakes(describe(self))
        if bucket is not None and expiration is None:
            limit = "is required for an existing bucket, because this construct doesn't know its lifecycle rules"
            fix = "pass expiration=Duration.days(...) to match that bucket's lifecycle rule"
            mistakes.add("expiration", expiration, limit, fix)
        check_prefix(mistakes, "prefix", prefix)
        mistakes.raise_all()
        self.prefix = prefix
        self._key_of_given_bucket = None if bucket is None else encryption_key
        kept = self._kept_days(expiration)
        self.bucket: s3.IBucket = bucket or make_bucket(
            self,
            lifecycle_rules=[
                s3.LifecycleRule(id="expire-payloads", prefix=common_prefix(prefix) or None, expiration=kept)
            ],
            encryption_key=encryption_key,
            access_logs_bucket=access_logs_bucket,
            access_logs_prefix=access_logs_prefix,
        )
        if bucket is not None:
            shared_facts(self, "foreign readers").add(bucket, self)

    def grant_put(self, grantee: iam.IGrantable) -> iam.Grant:
        """Grant an Extended Client permission to write payloads."""
        return self._grant(grantee, ["s3:PutObject"], ["kms:Decrypt", "kms:GenerateDataKey"])

    def grant_read(self, grantee: iam.IGrantable) -> iam.Grant:
        """Grant permission to read payloads, and to tell a missing payload from denied access.

        If your app creates the bucket with versioning or Object Lock, the grant covers object versions too. If claims
        name versions in an imported bucket, list that bucket itself in ``foreign.buckets``. Extended Clients never name
        a version.
        """
        cfn = self.bucket.node.default_child
        has_versions = isinstance(cfn, s3.CfnBucket) and (cfn.versioning_configuration or cfn.object_lock_enabled)
        actions = ["s3:GetObject", "s3:GetObjectVersion"] if has_versions else ["s3:GetObject"]
        return self._grant(grantee, actions, ["kms:Decrypt"], listing=True)

    def _grant(
        self, grantee: iam.IGrantable, actions: list[str], keys: list[str], *, listing: bool = False
    ) -> iam.Grant:
        reason = "Extended Clients use random keys, so their payloads are named by prefix: one bucket of theirs."
        patterns = [key_pattern(self.prefix)]
        grant = grant_objects(grantee, self.bucket, patterns, actions, reason=reason, key_actions=keys, listing=listing)
        return with_key(grant, grantee, self._key_of_given_bucket, *keys)

    def plans(self) -> Iterator[tuple[PlannedQueue, RetentionPlan]]:
        """Yield a ``(queue, plan)`` pair for each queue that uses this bucket. The plan says how long to keep payloads.

        Some pipelines refer to the underlying S3 bucket directly, without going through this construct. Their queues
        are included too, unless this construct has an explicit ``expiration``. In that case, each of those pipelines
        checks the expiration itself.
        """
        yield from super().plans()
        if self.given_seconds is not None:
            return
        own = common_prefix(self.prefix)
        for reader in shared_facts(self, "foreign readers").of(self.bucket):
            theirs = common_prefix(reader.prefix)
            if own.startswith(theirs) or theirs.startswith(own):
                yield from reader.plans()
