"""Makes MiniStack run one invocation at a time of a function that expects to have its temporary folder to itself.

On AWS, each concurrent invocation has its own ``/tmp``. Here they all have the machine's.
"""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

from typing import Any, Final

_SETTINGS: Final = ("CLAIM_CHECK_ONE_MESSAGE", "CLAIM_CHECK_INGEST_ONE_MESSAGE")


def install(service: Any) -> None:
    """Patch MiniStack's ``lambda_svc`` module."""
    concurrency_of = service._sqs_esm_concurrency

    def limited(mapping: object, function: object, configuration: dict[str, Any], queue: object = None) -> int:
        concurrency: int = concurrency_of(mapping, function, configuration, queue)
        variables = (configuration.get("Environment") or {}).get("Variables") or {}
        if any(str(variables.get(name)).lower() == "true" for name in _SETTINGS):
            return min(concurrency, 1)
        return concurrency

    service._sqs_esm_concurrency = limited
