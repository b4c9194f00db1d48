"""Watches a project for edits, and tells the user whether each edit needs a deployment.

This module also tells the emulator where each function's source folders are. The emulator checks those folders itself
before each invocation, so new code takes effect without waiting for this watcher.
"""

import ast
import json
import os
import re
import warnings
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, Final

from botocore.exceptions import ClientError

from claim_check_ops.local.inside.saved_code import SOURCES, Stamp, saved_files, stamps
from claim_check_ops.shell.aws import listed
lazy from claim_check_ops.local.embedded_aws import EmbeddedAws

_DEPLOYMENT_INPUT: Final = re.compile(r"cdk\.json|pyproject\.toml|.*\.lock|.*requirements.*\.txt")
_TEST: Final = re.compile(r"test_.*|.*_test\.py|conftest\.py")
_IMPORTS_CDK: Final = re.compile(rb"^\s*(from|import) (aws_cdk|claim_check_cdk)\b", re.MULTILINE)
_NAMED_FILES: Final = 3


class Edits:
    """Watches one project's files, and from now on, makes the emulator run the latest saved handler code."""

    def __init__(self, aws: EmbeddedAws, project: Path, *, assembly: Path, deploy_command: str) -> None:
        """Start watching the project.

        ``assembly`` is the cloud assembly that is currently deployed. The assemblies of later deployments are read from
        the CDK's output folder.
        """
        self._aws = aws
        self._project = project.resolve()
        self._assemblies = [assembly, self._project / _output_folder(self._project)]
        self._deploy_command = deploy_command
        self._deployment: object = None
        self._folders: set[Path] = set()
        self._stamps = self._scan_project()
        self._follow_deployment()

    def new_lines(self) -> Iterator[str]:
        """Yield what to tell the user about the files that have changed since the last call."""
        with suppress(OSError, ValueError):  # a synth is rewriting the assembly, so try again on the next call
            self._follow_deployment()
        earlier = self._stamps
        self._stamps = self._scan_project() | self._scan(*self._folders)
        changed = sorted({path for path, _ in earlier.items() ^ self._stamps.items()})
        # A file that the handler's folder links to can be in the project under its own path as well.
        reloaded = {os.path.realpath(path) for path in changed if self._is_handler_code(path)}
        changed = [path for path in changed if self._is_handler_code(path) or str(path) not in reloaded]
        undeployed = [path for path in changed if self._needs_deployment(path)]
        saved = [
            path for path in changed if path.suffix == ".py" and self._is_handler_code(path) and path not in undeployed
        ]
        errors = [f"{self._name(path)}{error}" for path in saved if (error := _syntax_error(path))]
        if errors:
            yield from errors
        elif saved:
            yield (
                f"Changed {self._names(saved)}. The next message runs the new code, "
                f"but any function that uses Code.from_asset needs `{self._deploy_command}`."
            )
        if undeployed:
            yield f"Changed {self._names(undeployed)}. If this affects the stack or its dependencies, deploy it:"
            yield f"  {self._deploy_command}"

    def _follow_deployment(self) -> None:
        """Write each function's source folders to the emulator's `SOURCES` file, if the deployment has changed."""
        stacks = listed(self._aws.cloudformation, "describe_stacks", "Stacks")
        functions = listed(self._aws.lambda_, "list_functions", "Functions")
        deployment = (
            [(stack["StackId"], stack["StackStatus"], stack.get("LastUpdatedTime")) for stack in stacks],
            [function["CodeSha256"] for function in functions],
        )
        if deployment == self._deployment:
            return
        manifests = [assembly / "manifest.json" for assembly in self._assemblies]
        newest = max(filter(Path.exists, manifests), key=lambda manifest: manifest.stat().st_mtime)
        sources = function_sources(self._aws, newest.parent)
        document = {name: {"folders": own, "files": list(saved_files(own))} for name, own in sources.items()}
        unfinished = self._aws.folder / f"{SOURCES}.new"
        unfinished.write_text(json.dumps(document), encoding="utf-8")
        unfinished.replace(self._aws.folder / SOURCES)
        folders = {Path(folder) for own in sources.values() for folder in own}
        self._stamps = self._scan(*folders - self._folders) | self._stamps
        self._folders = folders
        self._deployment = deployment

    def _scan_project(self) -> dict[Path, Stamp]:
        """Scan the project without following its links, which can lead to any amount of unrelated data."""
        return {self._project / name: stamp for name, stamp in stamps(self._project, follow_links=False).items()}

    @staticmethod
    def _scan(*folders: Path) -> dict[Path, Stamp]:
        return {folder / name: stamp for folder in folders for name, stamp in stamps(folder).items()}

    def _is_handler_code(self, path: Path) -> bool:
        return not self._folders.isdisjoint(path.parents)

    def _needs_deployment(self, path: Path) -> bool:
        if _DEPLOYMENT_INPUT.fullmatch(path.name):
            return True
        if path.suffix != ".py" or _TEST.fullmatch(path.name):
            return False
        return not self._is_handler_code(path) or _IMPORTS_CDK.search(_content(path)) is not None

    def _names(self, paths: list[Path]) -> str:
        names = ", ".join(map(self._name, paths[:_NAMED_FILES]))
        return f"{names} and {len(paths) - _NAMED_FILES} more" if len(paths) > _NAMED_FILES else names

    def _name(self, path: Path) -> str:
        return str(path.relative_to(self._project) if path.is_relative_to(self._project) else path)


def _output_folder(project: Path) -> str:
    return str(json.loads((project / "cdk.json").read_bytes()).get("output", "cdk.out"))


def _syntax_error(path: Path) -> str | None:
    """Describe a Python file's syntax error, as text to print after its name. Return None if the file parses."""
    try:
        with warnings.catch_warnings(action="ignore"):
            ast.parse(_content(path))
    except (SyntaxError, ValueError) as error:
        return f" has a syntax error: {str(error).replace('<unknown>, ', '')}"
    return None


def _content(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:  # it was deleted
        return b""


# --- Each function's source folders, from the metadata in the cloud assembly -----------------------------------------


_SOURCES: Final = "claim-check:sources"
_LOGICAL_ID: Final = "aws:cdk:logicalId"
_LIBRARY: Final = "claim_check"


def function_sources(aws: EmbeddedAws, assembly: Path) -> dict[str, dict[str, str]]:
    """For each deployed function with user code, map its source folders to their paths inside its bundle."""

    @cache
    def physical_ids(stack: str) -> dict[str, str]:
        resources = listed(aws.cloudformation, "list_stack_resources", "StackResourceSummaries", StackName=stack)
        return {resource["LogicalResourceId"]: resource.get("PhysicalResourceId", "") for resource in resources}

    functions = {}
    for stack_name, metadata in _stacks(assembly):
        logical_ids = _of_type(metadata, _LOGICAL_ID)
        for path, folders in _of_type(metadata, _SOURCES).items():
            own = {folder: place for folder, place in folders.items() if place != _LIBRARY}
            if not own:
                continue
            with suppress(LookupError, ClientError):  # the function or its stack isn't deployed
                name = stack_name
                for resource in (*_nested_stacks(path, logical_ids), f"{path}/Function/Resource"):
                    name = physical_ids(name)[logical_ids[resource]]
                functions[name] = own
    return functions


def _stacks(assembly: Path) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each stack's name and its construct metadata keyed by path. Stacks inside stages are included."""
    for artifact_id, artifact in json.loads((assembly / "manifest.json").read_bytes()).get("artifacts", {}).items():
        properties = artifact.get("properties", {})
        if artifact["type"] == "cdk:cloud-assembly":
            yield from _stacks(assembly / properties["directoryName"])
        elif artifact["type"] == "aws:cloudformation:stack":
            metadata = artifact.get("metadata", {})
            if file := artifact.get("additionalMetadataFile"):
                for path, entries in json.loads((assembly / file).read_bytes()).items():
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
