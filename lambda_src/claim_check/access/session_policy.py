"""The IAM session policy that limits the payload role to one tenant.

The CDK constructs check the policy's length at synthesis.
"""

import json
from collections import defaultdict
from collections.abc import Sequence
from typing import Any, Final

from claim_check.access import foreign_locations
from claim_check.settings import DropLocation, ForeignMessages
from claim_check.spec.object_keys import tenant_prefix

MAX_POLICY_CHARACTERS: Final = 2048
"""The longest session policy that STS accepts."""

SHORTEN_POLICY: Final = (
    "give the tenant fewer or shorter prefixes, such as one load_from() for the folder that contains the others, or "
    "use a second pipeline"
)


def session_policy(
    tenant_id: str, *, partition: str, bucket: str, foreign: ForeignMessages | None, load_from: Sequence[DropLocation]
) -> str:
    """Return a tenant's session policy, which restricts the resources. The role's own policy restricts the actions."""
    folders = foreign_locations.locations(foreign, tenant_id, own_only=True) if foreign else []
    locations = [(name, f"{prefix}*") for name, prefix in folders]
    locations += [(drop.bucket, _key_pattern(drop, load_from)) for drop in load_from if drop.tenant_id == tenant_id]
    patterns_by_bucket = defaultdict[str, list[str]](list)
    for name, pattern in dict.fromkeys(locations):
        patterns_by_bucket[name].append(pattern)

    arn = f"arn:{partition}:s3:::{bucket}"
    statements = _within(arn, [f"{tenant_prefix(tenant_id)}*"], listing="s3:ListBucket")
    for name, patterns in patterns_by_bucket.items():
        listing = (
            "s3:ListBucket" if name == bucket else "s3:ListBucket*"
        )  # also allows listing the versions of dropped files
        statements += _within(f"arn:{partition}:s3:::{name}", patterns, listing=listing)
    statements += [{"Action": "s3:GetEncryptionConfiguration", "Resource": arn}, {"Action": "kms:*", "Resource": "*"}]
    policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement} for statement in statements]}
    return json.dumps(policy, separators=(",", ":"))


def _key_pattern(drop: DropLocation, load_from: Sequence[DropLocation]) -> str:
    """Return the IAM wildcard pattern for the keys in ``drop``, an S3 prefix that is watched for uploads.

    The pattern is normally ``prefix*``, because STS limits the policy's length. If the prefix overlaps another tenant's
    prefix, the pattern also ends with the location's suffix filter, as in ``prefix*.csv``.
    """
    others = (other.prefix for other in load_from if other.bucket == drop.bucket and other.tenant_id != drop.tenant_id)
    is_shared = any(prefix.startswith(drop.prefix) or drop.prefix.startswith(prefix) for prefix in others)
    return f"{drop.prefix}*{drop.suffix}" if is_shared else f"{drop.prefix}*"


def _within(bucket_arn: str, patterns: Sequence[str], *, listing: str) -> list[dict[str, Any]]:
    """Return the statements that allow reading, writing, and listing the keys that match ``patterns``.

    Each bucket needs its own listing statement, or one bucket's prefixes could be listed in another.
    """
    objects = _one_or_all([f"{bucket_arn}/{pattern}" for pattern in patterns])
    keys = _one_or_all(list(patterns))
    return [
        {"Action": "s3:*", "Resource": objects},
        {"Action": listing, "Resource": bucket_arn, "Condition": {"StringLike": {"s3:prefix": keys}}},
    ]


def _one_or_all(values: list[str]) -> str | list[str]:
    return values[0] if len(values) == 1 else values
