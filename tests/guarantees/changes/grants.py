"""Checks a template for the permissions that the emulator doesn't enforce: those on keys, and those of rules."""

import json
import re
from collections import defaultdict
from fnmatch import fnmatchcase

from tests.guarantees.changes.app import STACK
from tests.guarantees.changes.update import references

_WRITES = {
    "s3:PutObject": ("kms:Decrypt", "kms:GenerateDataKey"),
    "sqs:SendMessage": ("kms:Decrypt", "kms:GenerateDataKey"),
    "dynamodb:UpdateItem": ("kms:Decrypt",),
}
"""What an action needs on the resource's current key."""

_READS = ("s3:GetObject", "sqs:ReceiveMessage")
"""These need ``kms:Decrypt`` on each key that the resource has had: S3 and SQS never encrypt their data again."""


def _listed(value):
    return value if isinstance(value, list) else [value]


def _of_type(template, *types):
    return {name: body["Properties"] for name, body in template["Resources"].items() if body["Type"] in types}


def _permissions(template):
    """Who may call what on which resource: a role by its logical ID, or a service by its name."""
    for policy in _of_type(template, "AWS::IAM::Policy", "AWS::IAM::ManagedPolicy").values():
        for statement in policy["PolicyDocument"]["Statement"]:
            yield from _allowed(statement, references(policy["Roles"]), references(statement["Resource"]))
    for policy in _of_type(template, "AWS::SQS::QueuePolicy").values():
        for statement in policy["PolicyDocument"]["Statement"]:
            yield from _allowed(statement, _services(statement), references(policy["Queues"]))
    for name, key in _of_type(template, "AWS::KMS::Key").items():
        for statement in key["KeyPolicy"]["Statement"]:
            yield from _allowed(statement, _services(statement), [name])


def _services(statement):
    return _listed(statement["Principal"].get("Service", []))


def _allowed(statement, principals, resources):
    actions = _listed(statement["Action"]) if statement["Effect"] == "Allow" else []
    return [(principal, action, resource) for principal in principals for action in actions for resource in resources]


class Keys:
    """Remembers the keys that the data of each bucket, queue, and table is encrypted with."""

    def __init__(self):
        self._used = defaultdict(set)

    def expire_data(self):
        """Forget the keys of all data so far."""
        self._used.clear()

    def denials(self, template):
        """What KMS would deny in a stack with this template."""
        keys = _of_type(template, "AWS::KMS::Key").keys()
        stores = _of_type(template, "AWS::S3::Bucket", "AWS::SQS::Queue", "AWS::DynamoDB::Table")
        current = {name: references(properties) & keys for name, properties in stores.items()}
        for name, key in current.items():
            self._used[name] |= key
        permissions = set(_permissions(template))
        for principal, action, resource in sorted(permissions):
            needs = {(key, needed) for key in current.get(resource, ()) for needed in _WRITES.get(action, ())}
            if action in _READS:
                needs |= {(key, "kms:Decrypt") for key in self._used[resource]}
            for key, needed in sorted(needs):
                granted = [given for who, given, where in permissions if (who, where) == (principal, key)]
                if not any(fnmatchcase(needed, given) for given in granted):
                    yield f"KMS denies {needed} on {key} to {principal}, for {action} on {resource}"


def routed_files(template):
    """The key patterns of all rules that the policy of their queue allows to send."""
    return {
        str(pattern)
        for name, rule in _of_type(template, "AWS::Events::Rule").items()
        if all(_may_send(template, name, target["Arn"]) for target in rule["Targets"])
        for pattern in rule["EventPattern"].get("detail", {}).get("object", {}).get("key", ())
    }


def _may_send(template, rule, queue_arn):
    """A policy refers to a rule, or has a pattern for the name that CloudFormation generates."""
    generated_name = f"{STACK}-{rule[:24]}-RANDOM"
    for policy in _of_type(template, "AWS::SQS::QueuePolicy").values():
        patterns = re.findall(r':rule/([^"]+)', json.dumps(policy))
        is_named = rule in references(policy) or any(fnmatchcase(generated_name, pattern) for pattern in patterns)
        if is_named and references(queue_arn) == references(policy["Queues"]):
            return True
    return False
