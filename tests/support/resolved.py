"""Reduces a cloud assembly to facts that don't depend on which stack holds a resource.

This shares no code with `claim_check_cdk.base.templates`, so that a mistake there can't hide itself.
"""

import json
import re
from fnmatch import fnmatchcase
from itertools import product

from tests.guarantees.changes.update import prerequisites

ACCOUNT, REGION = "111122223333", "eu-west-1"
_PSEUDO = {"AccountId": ACCOUNT, "Region": REGION, "Partition": "aws", "URLSuffix": "amazonaws.com", "StackId": "a/b/c"}
_ARN_PREFIXES = {"Table": "table/", "Key": "key/", "EventBus": "event-bus/", "Rule": "rule/", "LogGroup": "log-group:"}
_NAMED = ("Bucket", "Queue", "LogGroup")
_PLUMBING = ("AWS::CloudFormation::Stack", "AWS::SSM::Parameter", "AWS::CDK::Metadata")
_LABELS = re.compile(r"Code|Tags|\w*Description|(Alarm|Policy|LogGroup)?Name|Id|Family|HandlerArn|DashboardBody")


def attributes(stack_name, logical_id, resource_type, name=None):
    """The name, ARN, and ``Ref`` that CloudFormation would give a resource."""
    *_, service, kind = resource_type.split("::")
    name = name or f"{stack_name}-{logical_id}-x"
    arn = f"arn:aws:{service.lower()}:{REGION}:{ACCOUNT}:{_ARN_PREFIXES.get(kind, '')}{name}"
    if kind == "Bucket":
        name, arn = name.lower(), f"arn:aws:s3:::{name.lower()}"
    url = f"https://sqs.{REGION}.amazonaws.com/{ACCOUNT}/{name}"
    ref = {"Queue": url, "Topic": arn, "Stack": f"stack/{stack_name}-{logical_id}/x"}.get(kind, name)
    return {"Name": name, f"{kind}Name": name, "Arn": arn, "Ref": ref}


class Deployed:
    """A stack whose references can be evaluated. It adds itself and its nested stacks to ``stacks``."""

    def __init__(self, stacks, name, file, passed=None):
        self.stacks, self.name, self.passed = stacks, name, passed
        self.body = {"Resources": {}, "Outputs": {}, "Parameters": {}} | json.loads(file.read_text())
        prerequisites(self.body)  # raises for a cycle, even one between nested stacks, which the CDK doesn't notice
        self.resources = self.body["Resources"]
        stacks[name] = self
        for key, one in self.resources.items():
            if one["Type"] == "AWS::CloudFormation::Stack":
                nested = file.parent / one["Metadata"]["aws:asset:path"]
                Deployed(stacks, f"{name}-{key}", nested, (self, one["Properties"].get("Parameters")))

    def attributes(self, key):
        kind = self.resources[key]["Type"]
        name = self.resources[key].get("Properties", {}).get(f"{kind.split('::')[-1]}Name")
        return attributes(self.name, key, kind, self.value(name) if kind.endswith(_NAMED) else None)

    def published(self, name):
        """The value of an export or an SSM parameter."""
        for stack in self.stacks.values():
            for one in [*stack.body["Outputs"].values(), *(r.get("Properties", {}) for r in stack.resources.values())]:
                if one.get("Export", one).get("Name") == name:
                    return stack.value(one["Value"])
        raise LookupError(name)

    def value(self, expression):  # noqa: C901, PLR0911 - one case for each intrinsic function
        match expression:
            case {"Ref": key} if key.startswith("AWS::"):
                return (_PSEUDO | {"StackName": self.name})[key.removeprefix("AWS::")]
            case {"Ref": key} if key in self.resources:
                return self.attributes(key)["Ref"]
            case {"Ref": key} if "Default" in self.body["Parameters"][key]:
                return self.published(self.body["Parameters"][key]["Default"])
            case {"Ref": key}:
                return self.passed[0].value(self.passed[1][key])
            case {"Fn::GetAtt": [key, name]} if name.startswith("Outputs."):
                return self.value({"Fn::GetStackOutput": {"StackName": f"{self.name}-{key}", "OutputName": name[8:]}})
            case {"Fn::GetAtt": [key, name]}:
                return self.attributes(key).get(name, f"{self.attributes(key)['Name']}.{name}")
            case {"Fn::GetStackOutput": {"StackName": stack, "OutputName": name}}:
                return self.stacks[stack].value(self.stacks[stack].body["Outputs"][name]["Value"])
            case {"Fn::ImportValue": name}:
                return self.published(name)
            case {"Fn::Join": [separator, parts]}:
                return separator.join(map(str, self.value(parts)))
            case {"Fn::Select": [index, {"Fn::Split": [separator, text]}]}:
                return self.value(text).split(separator)[index]
            case dict():
                return {key: self.value(member) for key, member in expression.items()}
            case list():
                return [self.value(member) for member in expression]
        return expression


def facts(folder):
    """One line for each property and each permission in an assembly, with construct paths in place of names."""
    stacks, names, arns, found = {}, {}, [], []
    for key, artifact in json.loads((folder / "manifest.json").read_text())["artifacts"].items():
        if file := artifact.get("properties", {}).get("templateFile"):
            Deployed(stacks, artifact["properties"].get("stackName", key), folder / file)
    for stack in stacks.values():
        names[stack.name] = "<stack>"
        for key, one in stack.resources.items():
            if one["Type"] not in _PLUMBING:
                path = re.sub(r"^(\w+(Stack|Stage)/)+|/Resource$", "", one["Metadata"]["aws:cdk:path"])
                # The CDK puts the stack's name into the IDs of these.
                path = one["Type"] if one["Type"].endswith(("Ingress", "Permission", "Version")) else path
                names[stack.attributes(key)["Name"]] = f"<{path}>"
                arns.append(stack.attributes(key)["Arn"])
                found.append((path, stack.value(one.get("Properties", {}))))
    any_name = re.compile("|".join(map(re.escape, sorted(names, key=len, reverse=True))))
    return {any_name.sub(lambda name: names[name[0]], line) for one in found for line in _lines(*one, arns)}


def _lines(path, value, arns):
    match value:
        case {"Effect": effect, "Action": actions}:
            conditions = value.get("Condition", {})
            source = next(iter(conditions.get("ArnLike", {}).values()), None)
            # An ARN and a pattern for it both work.
            if isinstance(source, str) and any(fnmatchcase(arn, source) for arn in arns):
                conditions["ArnLike"] = "<a deployed resource>"
            principals = _lines("Principal", value.get("Principal"), arns)
            for parts in product(principals, _listed(actions), _listed(value.get("Resource", ""))):
                yield f"{path}: {effect} {' '.join(parts)} {json.dumps(conditions, sort_keys=True)}"
        case dict():
            label = next((f"[{value[key]}]" for key in ("Prefix", "Name") if key in value and "." in path), "")
            for key in value:
                if not _LABELS.fullmatch(key):
                    yield from _lines(f"{path}{label}.{key}", value[key], arns)
        case list():
            for member in value:
                yield from _lines(path, member, arns)
        case _:
            yield f"{path} = {value}"


def _listed(value):
    return value if isinstance(value, list) else [value]
