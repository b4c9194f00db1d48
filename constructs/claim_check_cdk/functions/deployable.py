"""Checks at synthesis that a function's environment variables will let it deploy and start."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from aws_cdk import aws_lambda as lambda_

from claim_check import settings
from claim_check.spec.environment import Settings
from claim_check_cdk.rules.findings import Finding, check_final_template
from claim_check_cdk.rules.functions import check_settings, check_variables_size
from claim_check_cdk.rules.settings import check_deployments
from claim_check_cdk.rules.template import Templates
from claim_check_cdk.rules.vpc_endpoints import check_endpoints

SETTINGS_OF_ENTRY_POINTS: Final[Mapping[str, type[Settings]]] = {
    "claim_check.handlers.consumer": settings.ConsumerSettings,
    "claim_check.handlers.dead_letters": settings.DeadLetterSettings,
    "claim_check.handlers.ingest_forwarder": settings.ForwarderSettings,
    "claim_check.handlers.ingest_reconciliation": settings.ReconciliationSettings,
    "claim_check.handlers.ingester": settings.IngestSettings,
    "claim_check.handlers.migration": settings.MigrationSettings,
    "claim_check.handlers.outbox_relay": settings.RelaySettings,
    "claim_check.handlers.outbox_sweep": settings.RelaySettings,
    "claim_check.handlers.producer": settings.ProducerSettings,
    "claim_check.handlers.reconciler": settings.ReconcilerSettings,
    "claim_check.handlers.uploads": settings.UploadSettings,
}


def check_settings_at_synth(
    function: lambda_.IFunction, kind: type[Settings] | None, *, is_configured: bool = False
) -> None:
    """Register checks on a function's final environment variables, and on the resources that the variables name.

    ``kind`` is the settings class that the function's entry point loads, or None for a user's own entry point.
    ``is_configured`` means that the caller has set the variables, so the checks also report missing variables.
    """
    kinds = [] if kind is None else [kind]

    def check(templates: Templates) -> Iterator[Finding]:
        resource = templates.resource_of(function)
        if resource is not None:
            yield from check_settings(resource, kinds, is_configured=is_configured)
            yield from check_variables_size(resource)

    check_final_template(function, check)
    check_final_template(function, check_deployments)
    check_endpoints(function)
