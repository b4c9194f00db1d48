"""Step Functions: the tasks pass claims, and the files stay in S3."""

import os

from claim_check.payloads import Claim, PayloadStore

payloads = PayloadStore(os.environ["BUCKET"])


def clean(event: dict[str, str], _: object) -> dict[str, str]:
    tenant = event["tenant"]
    with payloads.open(Claim.from_json(event["claim"]), tenant_id=tenant) as stream:
        text = stream.text().replace("\r\n", "\n")
    claim = payloads.put(text.encode(), tenant_id=tenant, content_type="text/plain")
    return {"tenant": tenant, "claim": claim.to_json()}


def count(event: dict[str, str], _: object) -> dict[str, int]:
    with payloads.open(Claim.from_json(event["claim"]), tenant_id=event["tenant"]) as stream:
        return {"lines": sum(1 for _ in stream.open_text())}
