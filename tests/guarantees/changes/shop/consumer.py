"""Counts how often each consumer has applied each event. A payload is the name of its event, as JSON."""

import json
import os

from claim_check import Table

APPLIED = Table(os.environ["APPLIED_TABLE"], partition_key="pk")


def handle(message, tx):
    name = json.loads(message.read())
    tx.update(APPLIED, {"pk": f"{os.environ['CONSUMER']} {name}"}, "ADD times :one", values={":one": 1})


def handle_differently(message, tx):
    handle(message, tx)
