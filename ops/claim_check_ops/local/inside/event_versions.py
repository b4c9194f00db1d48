"""Adds ``version-id`` to the EventBridge events of a versioned bucket, as AWS does."""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

import inspect
import json
from contextvars import ContextVar
from typing import Any


def install(s3: Any, eventbridge: Any) -> None:
    """Patch MiniStack's ``s3`` and ``eventbridge`` modules."""
    version_of_event = ContextVar[str | None]("version_of_event", default=None)
    fire_s3_event = s3._fire_s3_event
    dispatch_event = eventbridge._dispatch_event

    def fire_with_version(*arguments: object, **keywords: object) -> object:
        given = inspect.signature(fire_s3_event).bind(*arguments, **keywords).arguments
        token = version_of_event.set(given.get("version_id"))
        try:
            return fire_s3_event(*arguments, **keywords)
        finally:
            version_of_event.reset(token)

    def dispatch_with_version(event: dict[str, Any], *arguments: object, **keywords: object) -> object:
        if version_of_event.get() and event["Source"] == "aws.s3":
            detail = json.loads(event["Detail"])
            detail["object"]["version-id"] = version_of_event.get()
            event = {**event, "Detail": json.dumps(detail)}
        return dispatch_event(event, *arguments, **keywords)

    s3._fire_s3_event = fire_with_version
    eventbridge._dispatch_event = dispatch_with_version
