"""Renders a stage's templates as CloudFormation will receive them, and resolves references across stacks.

Each intrinsic function is flattened to a string with placeholders. ``${0/Queue4A7E3555.Arn}`` stands for an attribute
of a resource in the first stack, and ``${?…}`` for a value that is known only at deployment. Equal references produce
equal strings, so checks can compare them with ``==``.

Each property of a construct is a round trip to Node.js, and many checks ask for the same ones, so lookups are cached.
"""

import hashlib
import json
import re
import tempfile
from collections.abc import Mapping
from functools import cached_property
from pathlib import Path
from typing import Any, Final

import jsii
from aws_cdk import CfnResource, ISynthesisSession, LegacyStackSynthesizer, Stack, cx_api
from constructs import IConstruct

from claim_check_cdk.base.shared import stage_of

PLACEHOLDER: Final = re.compile(r"\$\{[?\d][^}]*\}")
REFERENCE: Final = re.compile(r"\$\{(\d+)/(\w+)(?:\.[\w.]+)?\}")
_DYNAMIC_REFERENCE: Final = re.compile(r"\{\{resolve:(?:\$\{[^}]*\}|[^}])*\}\}")
_SUB_VARIABLE: Final = re.compile(r"\$\{([^}]*)\}")


class UnknownValueError(Exception):
    """Raised when a check needs a property, with the dotted path ``name``, that is known only at deployment."""

    def __init__(self, resource: Resource, name: str) -> None:
        super().__init__(name)
        self.resource = resource
        self.name = name


class Resource:
    """A resource in a synthesized CloudFormation template, with all overrides applied. Get one from `Templates`."""

    def __init__(self, template: Template, logical_id: str, body: dict[str, Any]) -> None:
        self.template = template
        self.templates = template.templates
        self.logical_id = logical_id
        self.body = body
        self.type: str = body["Type"]
        self.condition: str | None = body.get("Condition")
        self.deletion_policy: object = body.get("DeletionPolicy")

    def reference(self, attribute: str | None = None) -> str:
        """Return the placeholder for this resource's ``Ref``, or for one of its attributes."""
        return self.template.reference(self.logical_id, attribute)

    @cached_property
    def properties(self) -> Any:
        """The resource's properties, with intrinsic functions flattened to placeholders."""
        return self.template.flatten(self.body.get("Properties", {}))

    def depends_on(self, other: Resource) -> bool:
        """Return whether this depends on a resource in its template, even indirectly. Any mention of an ID counts."""
        bodies = self.template.body["Resources"]
        reached = {self.logical_id}
        unread = [self.logical_id]
        while unread:
            body = bodies[unread.pop()]
            sections = [body.get(name) for name in ("Properties", "DependsOn", "Metadata", "UpdatePolicy")]
            words = re.findall(r"\w+", json.dumps(sections))
            mentioned = (self.template.resources.keys() & words) - reached
            reached |= mentioned
            unread += mentioned
        return other.logical_id in reached

    def raw(self, path: str) -> Any:
        """Return the property at a dotted path, which may be a placeholder, or None if it isn't set."""
        value = self.properties
        for key in path.split("."):
            if value is None:
                return None
            value = self.expect(parse_json(value), dict, path).get(key)
        return value

    def get[T](self, path: str, default: T) -> T:
        """Like `raw`, but convert the property to the type of ``default``, or raise `UnknownValueError`."""
        value = self.raw(path)
        return default if value is None else self.expect(value, type(default), path)

    def objects(self, path: str) -> list[dict[str, Any]]:
        """Return a property that is a list of objects. Raise `UnknownValueError` if it or any item is a token."""
        members: list[object] = self.get(path, [])
        return [self.expect(member, dict, path) for member in members]

    def expect[T](self, value: Any, kind: type[T], name: str) -> T:
        """Convert the value of the property ``name`` as CloudFormation would, or raise `UnknownValueError`."""
        if isinstance(value, str) and kind in {int, bool}:
            value = parse_json(value.lower())
        if not isinstance(value, kind) or (isinstance(value, str) and PLACEHOLDER.search(value)):
            raise UnknownValueError(self, name)
        return value

    def require_beside(self, other: Resource) -> None:
        """Raise `UnknownValueError` if a CloudFormation condition could create ``other`` without this resource."""
        if self.condition not in {None, other.condition}:
            raise UnknownValueError(self, "Condition")

    @cached_property
    def construct(self) -> IConstruct:
        """The construct that defines this resource. The lookup is slow, so use it only to report a finding."""
        return self.template.constructs.get(self.logical_id, self.template.stack)


def placeholder_of(expression: object) -> str:
    """Return the placeholder for an expression whose value is known only at deployment."""
    return f"${{?{hashlib.sha256(json.dumps(expression).encode()).hexdigest()[:12]}}}"


def parse_json(value: Any) -> Any:
    try:
        return json.loads(value) if isinstance(value, str) else value
    except ValueError:
        return value


class Template:
    """The final template of one stack."""

    def __init__(self, templates: Templates, stack: Stack, parent: Template | None) -> None:
        self.templates = templates
        self.number = len(templates.all)
        self.parent = parent
        self.stack = stack
        self.body = render(stack)
        self.resources = {
            logical_id: Resource(self, logical_id, body)
            for logical_id, body in self.body.get("Resources", {}).items()
            if isinstance(body, dict) and isinstance(body.get("Type"), str)  # Skip entries such as Fn::Transform.
        }
        self._following: set[str] = set()
        self.nested: dict[str, Template] = {}
        self.unknowns: dict[str, object] = {}  # The expression behind each ${?…} placeholder.

    @cached_property
    def constructs(self) -> Mapping[str, CfnResource]:
        """The stack's ``CfnResource`` constructs, keyed by logical ID."""
        found = [construct for construct in self.stack.node.find_all() if isinstance(construct, CfnResource)]
        own = [cfn for cfn in found if cfn.stack is self.stack]
        return dict(zip(self.stack.resolve([cfn.logical_id for cfn in own]), own, strict=True))

    def reference(self, logical_id: str, attribute: str | None = None) -> str:
        suffix = f".{attribute}" if attribute else ""
        return f"${{{self.number}/{logical_id}{suffix}}}"

    def output(self, name: str) -> Any:
        """Return the flattened value of a stack output, or None if there is no such output."""
        if name in self._following:  # Avoid endless recursion when an output leads back to itself.
            return None
        self._following.add(name)
        try:
            return self.flatten(self.body.get("Outputs", {}).get(name, {}).get("Value"))
        finally:
            self._following.remove(name)

    def flatten(self, value: Any) -> Any:
        """Return a part of this template with each intrinsic function replaced by a string with placeholders."""
        if isinstance(value, list):
            return [self.flatten(member) for member in value if member != {"Ref": "AWS::NoValue"}]
        if isinstance(value, str):
            return _DYNAMIC_REFERENCE.sub(lambda match: self._placeholder_for(match[0]), value)
        if not isinstance(value, dict):
            return value
        if value == {"Ref": "AWS::NoValue"}:
            return None
        if not any(key == "Ref" or key.startswith("Fn::") for key in value):
            return {key: self.flatten(member) for key, member in value.items()}
        followed = self._follow(value)
        return self._placeholder_for(value) if followed is None else followed

    def _placeholder_for(self, expression: object) -> str:
        placeholder = placeholder_of(expression)
        self.unknowns[placeholder] = expression
        return placeholder

    def maximum_of(self, placeholder: object) -> int | None:
        """Return the largest value that a parameter allows, or None if it has no limit or isn't a parameter."""
        for name, parameter in self.body.get("Parameters", {}).items():
            limits = [parameter["MaxValue"]] if "MaxValue" in parameter else parameter.get("AllowedValues", [])
            are_numbers = limits and all(str(limit).isdecimal() for limit in limits)
            if are_numbers and self.flatten({"Ref": name}) == placeholder:
                return max(map(int, limits))
        return None if self.parent is None else self.parent.maximum_of(placeholder)

    def _substitute(self, arguments: str | list[Any]) -> str:
        """Evaluate ``Fn::Sub``."""
        text, variables = (arguments, {}) if isinstance(arguments, str) else arguments

        def value_of(match: re.Match[str]) -> str:
            if match[1].startswith("!"):
                return f"${{{match[1][1:]}}}"
            name, _, attribute = match[1].partition(".")
            reference = {"Fn::GetAtt": [name, attribute]} if attribute else {"Ref": name}
            return str(self.flatten(variables.get(match[1], reference)))

        return str(self.flatten(_SUB_VARIABLE.sub(value_of, text)))

    def _follow(self, function: Mapping[str, Any]) -> Any:
        followed = None
        match function:
            case {"Fn::Join": [str(separator), list(parts)]}:
                followed = self.flatten(separator.join(str(part) for part in self.flatten(parts)))
            case {"Fn::Sub": str() | [str(), dict()] as arguments}:
                followed = self._substitute(arguments)
            case {"Fn::Select": [6, {"Fn::Split": [":", arn]}]}:  # The function name in an alias or version ARN.
                followed = self.flatten(arn)
            case {"Ref": str(name)} if name in self.resources:
                followed = self.reference(name)
            case {"Ref": str(name)} if self.parent is not None:
                (holder,) = (key for key, nested in self.parent.nested.items() if nested is self)
                followed = self.parent.flatten(
                    self.parent.body["Resources"][holder]["Properties"].get("Parameters", {}).get(name)
                )
            case {"Fn::GetAtt": [str(name), str(attribute)]} if name in self.nested:
                followed = self.nested[name].output(attribute.removeprefix("Outputs."))
            case {"Fn::GetAtt": [str(name), str(attribute)]}:
                followed = self.reference(name, attribute)
            case {"Fn::ImportValue": str(name)}:
                followed = self.templates.exported(name, environment=self.stack.environment)
            case {"Fn::GetStackOutput": {"StackName": str(stack_name), "OutputName": str(name), **place}}:
                sources = self._stacks_named(stack_name, place)
                followed = sources[0].output(name) if len(sources) == 1 else None
        return followed

    def _stacks_named(self, name: str, place: Mapping[object, object]) -> list[Template]:
        """Return the stacks that an ``Fn::GetStackOutput`` could refer to.

        The stacks must be in this stack's account and Region, unless ``place`` specifies a role or another Region.
        """
        region = place.get("Region")
        if region in (None, {"Ref": "AWS::Region"}):
            region = self.stack.region
        named = [other for other in self.templates.all if other.stack.stack_name == name]
        if "RoleArn" not in place:
            named = [other for other in named if other.stack.account == self.stack.account]
        return [other for other in named if other.stack.region == region]


class Templates:
    """The final templates of a stage, including those of nested stacks."""

    def __init__(self, stage: IConstruct) -> None:
        self.all: list[Template] = []
        self.stage = stage
        self._stacks = _stacks_in(stage)
        self._declared: dict[tuple[IConstruct, str], Resource] = {}
        self._resources: dict[IConstruct, Resource | None] = {}
        for stack in self._stacks:
            if not stack.nested:
                self._add(stack, None)

    def _add(self, stack: Stack, parent: Template | None) -> Template:
        template = Template(self, stack, parent)
        self.all.append(template)
        for nested in self._stacks:
            if nested.nested_stack_parent is stack and nested.nested_stack_resource is not None:
                template.nested[stack.resolve(nested.nested_stack_resource.logical_id)] = self._add(nested, template)
        return template

    def of_type(self, *types: str) -> list[Resource]:
        return [resource for template in self.all for resource in template.resources.values() if resource.type in types]

    def exported(self, name: str, *, environment: str) -> Any:
        """Return the value of a named export in the given account and Region, or None if no stack exports it."""
        for template in self.all:
            for key, output in template.body.get("Outputs", {}).items():
                if output.get("Export", {}).get("Name") == name and template.stack.environment == environment:
                    return template.output(key)
        return None

    def referenced(self, value: object, *types: str) -> Resource | None:
        """Return the resource that a name, URL, or ARN refers to, or None if it's imported or of another type."""
        match = REFERENCE.fullmatch(value) if isinstance(value, str) else None
        resource = self.all[int(match[1])].resources.get(match[2]) if match else None
        return resource if resource is not None and resource.type in types else None

    def value_of(self, construct: IConstruct, value: str) -> Any:
        """Resolve a string's tokens in a construct's stack. Return None if the construct is in another stage."""
        stack = Stack.of(construct)
        return next((template.flatten(stack.resolve(value)) for template in self.all if template.stack is stack), None)

    def resource_of(self, construct: IConstruct) -> Resource | None:
        """Return the resource for a construct such as ``sqs.Queue``, or None if it's imported or in another stage."""
        if construct not in self._resources:
            self._resources[construct] = self._find_resource(construct)
        return self._resources[construct]

    def declared(self, construct: IConstruct, **properties: object) -> Resource:
        """Return a stand-in for a resource that isn't in the templates, with the properties that the app assumes."""
        resource = Resource(self.all[0], "", {"Type": "", "Properties": properties})
        resource.construct = construct
        return self._declared.setdefault((construct, repr(properties)), resource)

    def _find_resource(self, construct: IConstruct) -> Resource | None:
        cfn = construct if isinstance(construct, CfnResource) else construct.node.default_child
        if not isinstance(cfn, CfnResource):
            return None
        stack = cfn.stack
        logical_id = stack.resolve(cfn.logical_id)
        return next((template.resources.get(logical_id) for template in self.all if template.stack is stack), None)


def _stacks_in(stage: IConstruct) -> list[Stack]:
    """Return all stacks in a stage, except those in nested stages, which are synthesized and checked separately."""
    stacks = [construct for construct in stage.node.find_all() if isinstance(construct, Stack)]
    return [stack for stack in stacks if stage_of(stack) is stage]


@jsii.implements(ISynthesisSession)
class _Session:
    def __init__(self, folder: str) -> None:
        self._folder = folder

    @property
    def assembly(self) -> cx_api.CloudAssemblyBuilder:
        return cx_api.CloudAssemblyBuilder(self._folder)

    @property
    def outdir(self) -> str:
        return self._folder


def render(stack: Stack) -> dict[str, Any]:
    """Synthesize a stack's template in a temporary folder.

    Synthesizing is the only way to see property overrides, because the CDK keeps them private. A validation plugin
    would run too late to add a warning that assertion tests can see or that ``acknowledge_warning`` can remove.
    """
    synthesizer = LegacyStackSynthesizer()
    synthesizer.bind(stack)
    with tempfile.TemporaryDirectory() as folder:
        session: Any = _Session(folder)
        synthesizer._synthesize_template(session)  # noqa: SLF001 - the protected hook for custom synthesizers
        body: dict[str, Any] = json.loads((Path(folder) / stack.template_file).read_text(encoding="utf-8"))
    return body
