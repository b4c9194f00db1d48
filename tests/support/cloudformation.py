"""Deploys a synthesized cloud assembly to the emulator in about a second, without the CDK CLI.

It uploads assets to the bucket that ``cdk bootstrap`` would create, and then creates or updates the stacks in
dependency order. Many tests deploy an app as it was synthesized for AWS. Its assets then get this machine's compiled
packages.
"""

import io
import json
import shutil
import sysconfig
import time
import zipfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from http import HTTPStatus
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any, Final

from botocore.exceptions import ClientError

from claim_check_ops.local.embedded_aws import ACCOUNT_ID, REGION, EmbeddedAws
from claim_check_ops.local.target import bootstrap_qualifiers

if TYPE_CHECKING:
    from mypy_boto3_cloudformation.type_defs import StackTypeDef

_COMPILED: Final = ("anycrc", "isal")
_POLL_SECONDS: Final = 0.05
_BOOTSTRAP_VERSION: Final = "100"
_ZIP_EPOCH: Final = (1980, 1, 1, 0, 0, 0)
_CAPABILITIES: Final = ("CAPABILITY_IAM", "CAPABILITY_NAMED_IAM", "CAPABILITY_AUTO_EXPAND")


class DeploymentError(RuntimeError):
    """A stack operation failed or timed out. The message lists any failed resources, with the reasons."""


@dataclass(frozen=True, slots=True)
class DeployedStack:
    """A stack that is deployed in the emulator.

    Attributes:
        name: The stack's name.
        outputs: The output values, keyed by output key.
        resources: The physical IDs, keyed by logical ID.
        types: The CloudFormation resource types, keyed by logical ID.
    """

    name: str
    outputs: Mapping[str, str]
    resources: Mapping[str, str]
    types: Mapping[str, str]

    def physical_id(self, logical_id_prefix: str, *, resource_type: str | None = None) -> str:
        """Return the physical ID of the only resource whose logical ID starts with a prefix.

        Args:
            logical_id_prefix: The start of the logical ID, such as the ID without its hash suffix.
            resource_type: Only consider resources of this type, such as ``AWS::SQS::Queue``.

        Raises:
            LookupError: No resource matches, or several do.
        """
        matches = [
            logical_id
            for logical_id in self.resources
            if logical_id.startswith(logical_id_prefix) and resource_type in {None, self.types[logical_id]}
        ]
        if len(matches) != 1:
            known = ", ".join(sorted(self.resources))
            raise LookupError(f"{len(matches)} resources of {self.name} match {logical_id_prefix!r}. It has: {known}.")
        return self.resources[matches[0]]


def deploy_assembly(
    aws: EmbeddedAws,
    assembly: Path,
    *,
    stacks: Sequence[str] | None = None,
    timeout: float = 300.0,
) -> dict[str, DeployedStack]:
    """Deploy the stacks of a synthesized cloud assembly (``cdk.out``).

    Args:
        aws: The emulator to deploy to.
        assembly: The folder that contains ``manifest.json``.
        stacks: The names of the stacks to deploy, in order. Defaults to all stacks, in dependency order.
        timeout: The time limit for each stack, in seconds.

    Returns:
        The deployed stacks, keyed by name.

    Raises:
        DeploymentError: A stack failed or timed out.
        LookupError: A named stack isn't in the assembly.
    """
    artifacts = _stack_artifacts(assembly)
    unknown = set(stacks or ()) - artifacts.keys()
    if unknown:
        raise LookupError(f"Not in {assembly}: {', '.join(sorted(unknown))} (there are: {', '.join(artifacts)}).")
    _stand_in_for_bootstrap(aws, assembly)
    deployed = {}
    for name in stacks or artifacts:
        template_url = _publish_assets(aws, assembly, artifacts[name])
        deployed[name] = _deploy_stack(aws, name, artifacts[name], template_url, timeout=timeout)
    return deployed


def describe(aws: EmbeddedAws, name: str) -> DeployedStack:
    """Return a deployed stack's outputs and resources.

    Raises:
        LookupError: The stack doesn't exist.
    """
    stack = _find_stack(aws, name)
    if stack is None:
        raise LookupError(f"There is no stack {name}.")
    pages = aws.cloudformation.get_paginator("list_stack_resources").paginate(StackName=name)
    resources = [resource for page in pages for resource in page["StackResourceSummaries"]]
    return DeployedStack(
        name=name,
        outputs={output["OutputKey"]: output["OutputValue"] for output in stack.get("Outputs", [])},
        resources={resource["LogicalResourceId"]: resource.get("PhysicalResourceId", "") for resource in resources},
        types={resource["LogicalResourceId"]: resource["ResourceType"] for resource in resources},
    )


def _stack_artifacts(assembly: Path) -> dict[str, dict[str, Any]]:
    """Return the assembly's stack artifacts, keyed by stack name and in dependency order."""
    artifacts = json.loads((assembly / "manifest.json").read_bytes())["artifacts"]
    ordered: dict[str, dict[str, Any]] = {}

    def visit(artifact_id: str) -> None:
        artifact = artifacts[artifact_id]
        for dependency in artifact.get("dependencies", ()):
            visit(dependency)
        if artifact["type"] == "aws:cloudformation:stack":
            ordered.setdefault(artifact.get("properties", {}).get("stackName", artifact_id), artifact)

    for artifact_id in artifacts:
        visit(artifact_id)
    if not ordered:
        raise LookupError(f"The cloud assembly {assembly} contains no stacks.")
    return ordered


def _stand_in_for_bootstrap(aws: EmbeddedAws, assembly: Path) -> None:
    # Every CDK template reads the bootstrap version from this SSM parameter.
    parameters = aws.client("ssm")
    for qualifier in {"hnb659fds", *bootstrap_qualifiers(assembly)}:
        name = f"/cdk-bootstrap/{qualifier}/version"
        parameters.put_parameter(Name=name, Value=_BOOTSTRAP_VERSION, Type="String", Overwrite=True)
    parameters.close()


def _publish_assets(aws: EmbeddedAws, assembly: Path, artifact: Mapping[str, Any]) -> str:
    """Upload the files in a stack's asset manifest, and return the template's URL."""
    template_file = artifact["properties"]["templateFile"]
    manifest = json.loads((assembly / template_file.replace(".template.json", ".assets.json")).read_bytes())
    template_url = ""
    for asset in manifest["files"].values():
        source = assembly / asset["source"]["path"]
        for destination in asset["destinations"].values():
            bucket, key = _resolve(destination["bucketName"]), _resolve(destination["objectKey"])
            _ensure_bucket(aws, bucket)
            if source.is_file() or not aws.s3.list_objects_v2(Bucket=bucket, Prefix=key)["KeyCount"]:
                aws.s3.put_object(Bucket=bucket, Key=key, Body=_zipped_for_this_machine(source))
            if asset["source"]["path"] == template_file:
                template_url = f"{aws.endpoint_url}/{bucket}/{key}"
    return template_url


def _ensure_bucket(aws: EmbeddedAws, bucket: str) -> None:
    try:
        aws.s3.head_bucket(Bucket=bucket)
    except ClientError as error:
        if error.response.get("ResponseMetadata", {}).get("HTTPStatusCode") != HTTPStatus.NOT_FOUND:
            raise
        aws.s3.create_bucket(Bucket=bucket)


def _resolve(text: str) -> str:
    for name, value in (("AccountId", ACCOUNT_ID), ("Region", REGION), ("Partition", "aws")):
        text = text.replace("${AWS::" + name + "}", value)
    return text


def _zipped(folder: Path) -> bytes:
    """Return a folder as a reproducible zip archive, or a file's bytes unchanged.

    A missing folder gives an empty archive instead of an error. This is needed for the CDK's ``auto_delete_objects``
    Lambda function, whose folder the CDK deletes when asset staging is off. The emulator never runs that function, so
    its code isn't needed.
    """
    if folder.is_file():
        return folder.read_bytes()
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        for path in sorted(path for path in folder.rglob("*") if path.is_file()):
            entry = zipfile.ZipInfo(path.relative_to(folder).as_posix(), date_time=_ZIP_EPOCH)
            entry.external_attr = (0o755 if path.stat().st_mode & 0o100 else 0o644) << 16
            archive.writestr(entry, path.read_bytes(), zipfile.ZIP_DEFLATED, compresslevel=1)
    return buffer.getvalue()


def _deploy_stack(
    aws: EmbeddedAws, name: str, artifact: Mapping[str, Any], template_url: str, *, timeout: float
) -> DeployedStack:
    parameters = [
        {"ParameterKey": key, "ParameterValue": value}
        for key, value in artifact["properties"].get("parameters", {}).items()
    ]
    deploy: Any = aws.cloudformation.update_stack if _find_stack(aws, name) else aws.cloudformation.create_stack
    try:
        deploy(StackName=name, TemplateURL=template_url, Parameters=parameters, Capabilities=_CAPABILITIES)
    except ClientError as error:
        if "No updates are to be performed" not in str(error):  # CloudFormation has no error code for this case
            raise DeploymentError(f"The stack {name} was rejected: {error}") from error
    else:
        status = _final_status(aws, name, timeout=timeout)
        if status not in ("CREATE_COMPLETE", "UPDATE_COMPLETE"):
            raise DeploymentError(f"The stack {name} ended as {status}.\n{_failures(aws, name)}")
    return describe(aws, name)


def _find_stack(aws: EmbeddedAws, name: str) -> StackTypeDef | None:
    try:
        return aws.cloudformation.describe_stacks(StackName=name)["Stacks"][0]
    except ClientError as error:
        if "does not exist" in str(error):
            return None
        raise


def _final_status(aws: EmbeddedAws, name: str, *, timeout: float) -> str:
    deadline = time.monotonic() + timeout
    while True:
        stack = _find_stack(aws, name)
        status = stack["StackStatus"] if stack else "DELETE_COMPLETE"
        if not status.endswith("_IN_PROGRESS"):
            return status
        if time.monotonic() > deadline:
            raise DeploymentError(f"The stack {name} is still {status} after {timeout:.15g} s.")
        time.sleep(_POLL_SECONDS)


def _failures(aws: EmbeddedAws, name: str) -> str:
    events = aws.cloudformation.describe_stack_events(StackName=name)["StackEvents"]
    return "\n".join(
        f"  {event.get('LogicalResourceId')} ({event.get('ResourceType')}): {event.get('ResourceStatusReason', '')}"
        for event in events
        if event.get("ResourceStatus", "").endswith("FAILED")
    )


def destroy_stack(aws, name):
    """Delete a stack, wait for the deletion to finish, and return the final status."""
    aws.cloudformation.delete_stack(StackName=name)
    return _final_status(aws, name, timeout=300.0)


def _zipped_for_this_machine(source):
    for root in (".", "python"):  # a function, or a layer
        if all((source / root / name).is_dir() for name in _COMPILED):
            return _zipped_asset(source, root)
    return _zipped(source)


@lru_cache(maxsize=8)  # an asset's folder is named after its content
def _zipped_asset(source, root):
    with TemporaryDirectory() as scratch:
        copy = Path(shutil.copytree(source, Path(scratch, "asset"), copy_function=_link))
        if not any(copy.glob(f"{root}/isal/*{sysconfig.get_config_var('EXT_SUFFIX')}")):
            for name in _COMPILED:
                shutil.rmtree(copy / root / name)
                shutil.copytree(Path(find_spec(name).origin).parent, copy / root / name, copy_function=_link)
        return _zipped(copy)


def _link(source, target):
    Path(target).symlink_to(Path(source).absolute())
