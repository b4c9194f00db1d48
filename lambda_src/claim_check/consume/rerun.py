"""Recognizes the messages of `claim-check inbox rerun`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from claim_check.wire_format import ATTRIBUTE_REDRIVE

if TYPE_CHECKING:
    from claim_check.messages.delivery import Delivery

REDRIVE_RERUN: Final = "rerun"
"""Field of `ATTRIBUTE_REDRIVE`: true in a message of `claim-check inbox rerun`, and in all later copies of it."""

REDRIVE_SKIPPED: Final = "skipped"
"""Field next to `REDRIVE_RERUN`: true if the event was skipped, so that no handler has completed it."""


def is_rerun(delivery: Delivery) -> bool:
    """Whether an operator has reopened the event of a message, which was completed or skipped."""
    return ATTRIBUTE_REDRIVE in delivery.attributes and delivery.noted(ATTRIBUTE_REDRIVE).get(REDRIVE_RERUN) is True


def was_completed(delivery: Delivery) -> bool:
    """Whether a message is the rerun of an event that its handler has completed before."""
    return is_rerun(delivery) and delivery.noted(ATTRIBUTE_REDRIVE).get(REDRIVE_SKIPPED) is not True
