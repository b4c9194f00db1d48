"""Recognizes the messages sent by `claim-check inbox rerun`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from claim_check.spec.wire_format import ATTRIBUTE_REDRIVE

if TYPE_CHECKING:
    from claim_check.messages.delivery import Delivery

REDRIVE_RERUN: Final = "rerun"
"""A field of `ATTRIBUTE_REDRIVE` that is true in a message from `claim-check inbox rerun`, and in its later copies."""

REDRIVE_SKIPPED: Final = "skipped"
"""A field of `ATTRIBUTE_REDRIVE` that is true in the rerun of a skipped event, which no handler has completed."""


def is_rerun(delivery: Delivery) -> bool:
    """Whether a message is an operator's rerun of a completed or skipped event."""
    return ATTRIBUTE_REDRIVE in delivery.attributes and delivery.noted(ATTRIBUTE_REDRIVE).get(REDRIVE_RERUN) is True


def was_completed(delivery: Delivery) -> bool:
    """Whether a message is the rerun of an event that the handler completed, rather than one that was skipped."""
    return is_rerun(delivery) and delivery.noted(ATTRIBUTE_REDRIVE).get(REDRIVE_SKIPPED) is not True
