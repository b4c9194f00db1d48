"""Step Functions: the tasks pass claims, and the files stay in S3."""

import os

from claim_check.payloads import Claim, PayloadStore

payloads = PayloadStore(os.environ["BUCKET"])


def clean(event: dict[str, str], _: object) -> dict[str, str]:
    with payloads.open(Claim.from_json(event["claim"])) as stream:
        text = stream.text().replace("\r\n", "\n")
    return {"claim": payloads.put(text.encode(), content_type="text/plain").to_json()}


def count(event: dict[str, str], _: object) -> dict[str, int]:
    with payloads.open(Claim.from_json(event["claim"])) as stream:
        return {"lines": sum(1 for _ in stream.open_text())}
