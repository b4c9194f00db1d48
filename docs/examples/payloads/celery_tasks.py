"""Celery: the task receives a claim."""

import os
from pathlib import Path

from celery import Celery

from claim_check.payloads import Claim, PayloadStore

app = Celery("documents", broker=os.environ["BROKER_URL"], backend=os.environ["BACKEND_URL"])
payloads = PayloadStore(os.environ["BUCKET"])


@app.task
def count_lines(claim: str, tenant: str) -> int:
    with payloads.open(Claim.from_json(claim), tenant_id=tenant) as stream:
        return sum(1 for _ in stream.open_text())


def count_later(file: Path, tenant: str) -> str:
    return count_lines.delay(payloads.put(file, tenant_id=tenant).to_json(), tenant).id
