"""Finds each deployed function's source folders, using the metadata in the cloud assembly."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from claim_check_ops.local.cloudformation import describe

if TYPE_CHECKING:
    from claim_check_ops.local.embedded_aws import EmbeddedAws

_SOURCES: Final = "claim-check:sources"
_LOGICAL_ID: Final = "aws:cdk:logicalId"
_LIBRARY: Final = "claim_check"


def function_sources(aws: EmbeddedAws, assembly: Path) -> dict[str, dict[str, str]]:
    """Return the source folders of each deployed function that has user code, keyed by function name.

    Each value maps a source folder to that folder's path inside the function's bundle.
    """
    stack_named = cache(partial(describe, aws))
    functions = {}
    for stack_name, metadata in _stacks(assembly):
        logical_ids = _of_type(metadata, _LOGICAL_ID)
        for path, folders in _of_type(metadata, _SOURCES).items():
            own = {folder: place for folder, place in folders.items() if place != _LIBRARY}
            if not own:
                continue
            with suppress(LookupError):  # the function isn't deployed
                name = stack_name
                for resource in (*_nested_stacks(path, logical_ids), f"{path}/Function/Resource"):
                    name = stack_named(name).resources[logical_ids[resource]]
                functions[name] = own
    return functions


def _stacks(assembly: Path) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each stack's name and its construct metadata keyed by path. Stacks inside stages are included."""
    for artifact_id, artifact in _read(assembly / "manifest.json").get("artifacts", {}).items():
        properties = artifact.get("properties", {})
        if artifact["type"] == "cdk:cloud-assembly":
            yield from _stacks(assembly / properties["directoryName"])
        elif artifact["type"] == "aws:cloudformation:stack":
            metadata = artifact.get("metadata", {})
            if file := artifact.get("additionalMetadataFile"):
                for path, entries in _read(assembly / file).items():
                    metadata.setdefault(path, []).extend(entries)
            yield properties.get("stackName", artifact_id), metadata


def _nested_stacks(path: str, logical_ids: Mapping[str, str]) -> Iterator[str]:
    """Yield the resource paths of the nested stacks that contain a construct, outermost first."""
    parent = ""
    for name in path.split("/")[1:]:
        parent += f"/{name}"
        resource = f"{parent}.NestedStack/{name}.NestedStackResource"
        if resource in logical_ids:
            yield resource


def _of_type(metadata: Mapping[str, Any], kind: str) -> dict[str, Any]:
    return {path: entry["data"] for path, entries in metadata.items() for entry in entries if entry["type"] == kind}


def _read(file: Path) -> Any:
    return json.loads(file.read_bytes())
