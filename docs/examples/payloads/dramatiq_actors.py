"""Dramatiq: the actor receives a claim."""

import os
from pathlib import Path

import dramatiq

from claim_check.payloads import Claim, PayloadStore

payloads = PayloadStore(os.environ["BUCKET"])


@dramatiq.actor
def count_lines(claim: str) -> None:
    with payloads.open(Claim.from_json(claim)) as stream:
        print(sum(1 for _ in stream.open_text()), "lines")


def count_later(file: Path) -> None:
    count_lines.send(payloads.put(file).to_json())
