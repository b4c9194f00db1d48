"""Patches the MiniStack emulator so that the S3 events it sends to EventBridge include the object's version ID.

The patch is Python source in a string, because it runs in MiniStack's process.
"""

from typing import Final

VERSIONS_IN_EVENTS: Final = """
import contextvars, inspect, json
from ministack.services import eventbridge, s3

version_of_event = contextvars.ContextVar("version_of_event", default=None)
fire_s3_event = s3._fire_s3_event
dispatch_event = eventbridge._dispatch_event

def fire_with_version(*arguments, **keywords):
    given = inspect.signature(fire_s3_event).bind(*arguments, **keywords).arguments
    token = version_of_event.set(given.get("version_id"))
    try:
        return fire_s3_event(*arguments, **keywords)
    finally:
        version_of_event.reset(token)

def dispatch_with_version(event, *arguments, **keywords):
    if version_of_event.get() and event["Source"] == "aws.s3":
        detail = json.loads(event["Detail"])
        detail["object"]["version-id"] = version_of_event.get()
        event = {**event, "Detail": json.dumps(detail)}
    return dispatch_event(event, *arguments, **keywords)

s3._fire_s3_event = fire_with_version
eventbridge._dispatch_event = dispatch_with_version
"""
"""A patch that adds ``version-id`` to the EventBridge events of a versioned bucket, as AWS does."""
