"""A handler that writes with Django's ORM, once for each event."""

# ruff: noqa: D106, DJ008 - the models are minimal
# mypy: allow-subclassing-any

from django.db import models, transaction

from claim_check import Message


class Handled(models.Model):
    token = models.TextField(primary_key=True)

    class Meta:
        app_label = "billing"


class Invoice(models.Model):
    cents = models.BigIntegerField()

    class Meta:
        app_label = "billing"


def handle(message: Message, _tx: object) -> None:
    cents = message.json()["cents"]  # read first, so the payload is verified before you write
    with transaction.atomic():
        _, is_new = Handled.objects.get_or_create(token=message.effect_token)
        if is_new:
            Invoice.objects.create(cents=cents)
