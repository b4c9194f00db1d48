"""Generated models obey the rules in `claim_check.serialization`: each arrives as it was sent, or is rejected.

The generator notes whether it has used anything that can go wrong. A model without that must never be rejected.
"""

import dataclasses
import itertools
import operator
import random
from collections import Counter
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import reduce
from typing import Annotated, Any, Literal, NamedTuple

import pydantic
import pytest
from pydantic import AfterValidator, BaseModel, BeforeValidator, SerializeAsAny, TypeAdapter
from pydantic_core import to_json

from claim_check import InvalidEvent, InvalidSetting
from claim_check.testing import run
from tests.support.effort import effort

REQUIRED = object()
NOON = datetime(2026, 7, 6, 12, tzinfo=UTC)


class Kind(NamedTuple):
    annotation: Any
    inputs: list
    default: Any


SAFE = [
    Kind(int, [0, -3, 2**60], 1),
    Kind(str, ["", "007", "é"], "a"),
    Kind(bool | None, [True, False, None], None),
    Kind(Decimal, [Decimal("1.10"), Decimal(-2)], Decimal(0)),
    Kind(date, [NOON.date()], date.min),
    Kind(datetime | None, [NOON], None),
    Kind(Annotated[str, AfterValidator(str.upper)], ["eur", "USD"], "GBP"),
    Kind(Annotated[Decimal, AfterValidator(lambda fee: round(fee, 2))], [Decimal("1.234")], Decimal(0)),
    Kind(dict[str, Any], [{"a": [1]}, {"at": NOON}], REQUIRED),
]
UNTIDY = ["eur", Decimal("1.234")]
RISKY = [
    Kind(Annotated[list[str] | None, BeforeValidator(lambda tags: tags or [])], [None, ["a"]], None),
    Kind(Annotated[int, AfterValidator(lambda units: units * 100)], [0, 5], 2),
    Kind(Annotated[bool, BeforeValidator(lambda letter: letter == "Y")], ["Y", "N"], default=True),
    Kind(Annotated[str, AfterValidator(lambda code: {"01": "paid"}.get(code, "unknown"))], ["01", "02"], "paid"),
    Kind(Decimal | str, ["007", "n/a", Decimal(7)], "none"),
]


class Field(NamedTuple):
    annotation: Any
    default: Any
    create: Any
    """Returns an input for the field."""


class Generator:
    def __init__(self, seed):
        self._random = random.Random(seed)
        self._numbers = itertools.count()
        self._risk = self._random.choice([0, 0.15, 0.4])
        self.is_risky = False
        self.fields = {}

    def _takes_risk(self):
        is_taken = self._random.random() < self._risk
        self.is_risky |= is_taken
        return is_taken

    def new_class(self, depth, style=None):
        fields = {self._name("f"): self._field(depth) for _ in range(self._random.randint(1, 3))}
        return self._defined(style or self._style(), fields)

    def _style(self):
        return self._random.choice(["model", "model", "dataclass", "validated dataclass"])

    def _name(self, prefix):
        return f"{prefix}{next(self._numbers)}"

    def _defined(self, style, fields, base=None):
        name = self._name("Class")
        declared = {key: (one.annotation, one.default) for key, one in fields.items()}
        if style == "model":
            declared = {key: (kind, ... if value is REQUIRED else value) for key, (kind, value) in declared.items()}
            made = pydantic.create_model(name, __base__=base, **declared)
        else:
            listed = [
                (key, kind) if value is REQUIRED else (key, kind, value) for key, (kind, value) in declared.items()
            ]
            made = dataclasses.make_dataclass(name, listed, bases=(base,) if base else (), kw_only=True)
            if style == "validated dataclass":
                made = pydantic.dataclasses.dataclass(made, kw_only=True)
        self.fields[made] = self.fields.get(base, {}) | fields
        return made

    def _value_field(self, *, is_optional=False):
        kind = self._random.choice(RISKY if self._takes_risk() else SAFE[:-1] if is_optional else SAFE)
        default = kind.default if is_optional or self._random.random() < 0.5 else REQUIRED
        return Field(kind.annotation, default, lambda: self._random.choice(kind.inputs))

    def _field(self, depth):
        if not depth or self._random.random() < 0.5:
            return self._value_field()
        annotation, classes = self._random.choice([self._family, self._union])(depth - 1, self._style())

        def create():
            return self.instance(self._random.choice(classes))

        return self._random.choice(
            [
                Field(annotation, REQUIRED, create),
                Field(annotation | None, None, create),
                Field(list[annotation], REQUIRED, lambda: [create(), create()]),
                Field(dict[str, annotation], REQUIRED, lambda: {"a": create()}),
            ]
        )

    def _family(self, depth, style):
        base = self.new_class(depth, style)
        if not self._takes_risk():
            return base, [base, self._defined(style, {}, base)]
        child = self._defined(style, {self._name("f"): self._value_field()}, base)
        return self._random.choice([base, SerializeAsAny[base], base | child, child | base]), [base, child]

    def _union(self, depth, style):
        shared = {self._name("f"): self._field(depth)}
        if self._takes_risk():
            additions = [{}, {self._name("f"): self._value_field(is_optional=self._random.random() < 0.7)}, {}]
            additions = self._random.sample(additions, 2)
        else:
            additions = [{"tag": Field(Literal[tag], tag, lambda tag=tag: tag)} for tag in "ab"]
        classes = [self._defined(style, shared | own) for own in additions]
        return reduce(operator.or_, classes), classes

    def instance(self, kind):
        given = {name: one for name, one in self.fields[kind].items() if one.default is REQUIRED or self._is_given()}
        made = kind(**{name: one.create() for name, one in given.items()})
        if not is_validated(made):  # inside a pydantic class, there's no telling that it has skipped its validators
            self.is_risky |= any(getattr(made, name) in UNTIDY for name in given)
        return made

    def _is_given(self):
        return self._random.random() < 0.6

    def differences(self, sent, arrived, path=""):
        """Yield the paths at which a rule is broken, judging by the generator's own record of the classes."""
        if type(sent) in self.fields:
            is_same_base = isinstance(sent, type(arrived)) and self.fields[type(sent)] == self.fields[type(arrived)]
            if not is_same_base:
                yield f"{path}: {type(sent).__name__} as {type(arrived).__name__}"
                return
            for name, field in self.fields[type(sent)].items():
                before, after = getattr(sent, name), getattr(arrived, name)
                if not (may_be_tidied(sent, name, field) and after == tidied(before, field)):
                    yield from self.differences(before, after, f"{path}.{name}")
        elif isinstance(sent, list | dict) and type(sent) is type(arrived) and len(sent) == len(arrived):
            for key in sent if isinstance(sent, dict) else range(len(sent)):
                yield from self.differences(sent[key], arrived[key], f"{path}[{key}]")
        elif sent != arrived and not (sent == NOON and datetime.fromisoformat(arrived) == NOON):
            yield f"{path}: {sent!r} as {arrived!r}"


def may_be_tidied(model, name, field):
    if all(field.annotation != kind.annotation for kind in SAFE + RISKY):
        return False
    is_given = getattr(model, name) is not None or name in getattr(model, "model_fields_set", ())
    return not (is_given and is_validated(model))


def is_validated(model):
    return isinstance(model, BaseModel) or pydantic.dataclasses.is_pydantic_dataclass(type(model))


def tidied(value, field):
    return TypeAdapter(field.annotation).validate_json(to_json(value))


def outcome_of(seed):
    generator = Generator(seed)
    model = generator.instance(generator.new_class(depth=2))
    arrivals = []

    def handle(value):
        arrivals.append(value)

    handle.__annotations__ = {"value": type(model)}
    try:
        error = run(handle, model, max_attempts=1).error
    except (InvalidEvent, InvalidSetting) as refusal:
        error = refusal
    if error:
        assert generator.is_risky, f"seed {seed}: a right program was rejected: {error}"
        return "rejected"
    assert list(generator.differences(model, arrivals[0])) == [], f"seed {seed}"
    return "arrived despite a risk" if generator.is_risky else "arrived"


@pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")
def test_a_generated_model_arrives_as_it_was_sent_or_is_rejected():
    outcomes = Counter(map(outcome_of, range(effort(5000, sample=250))))
    assert min(outcomes[name] for name in ("arrived", "arrived despite a risk", "rejected")) > outcomes.total() / 20
