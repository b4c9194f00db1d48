"""Reading a model back is skipped only if it would have accepted the model."""

import random
from collections import Counter
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum
from typing import Annotated, Any, Literal
from uuid import UUID

import pydantic
import pytest
from pydantic import AfterValidator, BaseModel, Field, PlainSerializer, SerializeAsAny, StringConstraints
from pydantic.alias_generators import to_camel

from claim_check import Event, InvalidEvent
from claim_check.serialization import round_trips
from claim_check.serialization.plain_models import is_plain
from tests.support.effort import effort


class Size(IntEnum):
    SMALL = 1


class Color(Enum):
    RED = "red"
    OTHER = "other"

    @classmethod
    def _missing_(cls, _value):
        return cls.OTHER


class Line(BaseModel):
    cents: int = 5


class TaxedLine(Line):
    tax: int = 1


class Coupon(BaseModel):
    cents: int = 5
    code: str | None = None


class Doubled(BaseModel):
    cents: int = 5

    def model_post_init(self, _context):
        self.cents *= 2


class Initialized(BaseModel):
    cents: int

    def __init__(self, cents=5):
        super().__init__(cents=cents + 1)


LOCAL = datetime(1900, 1, 2, 3, 4, 5, 6, tzinfo=timezone(timedelta(minutes=19, seconds=32)))
UNTYPED = ["007", 2**70, float("inf"), LOCAL, Decimal("1.10"), timedelta(minutes=3), b"abc", (1, {2}), Size(1), Line()]
PLAIN = [
    (int, [0, 2**70]),
    (Annotated[int, Field(ge=0)], [3]),
    (float | None, [0.1, 1e300, None]),
    (str, [" Padded ", "007"]),
    (bool, [True]),
    (Decimal, [Decimal("1.10"), Decimal("0." + "3" * 30)]),
    (datetime, [LOCAL, datetime(1970, 1, 2, tzinfo=UTC)]),
    (date | None, [date(1970, 1, 2), None]),
    (time, [time(0, 3)]),
    (UUID, [UUID(int=7)]),
    (Size, [1]),
    (Literal["a", 1], ["a", 1]),
    (tuple[int, ...], [(1, 2)]),
    (Line, [Line(), TaxedLine()]),
    (list[Line | None], [[Line(), None], [Line(), TaxedLine()]]),
    (dict[str, list[Line]], [{" A ": [Line()]}]),
    (tuple[Line, Coupon], [(Line(), Coupon())]),
    (Any, UNTYPED),
    (dict, [{1: "a", "1": "b"}, {LOCAL: UNTYPED}]),
    (dict[str, Any], [{"a": value} for value in UNTYPED]),
    (tuple[int, Any], [(1, value) for value in UNTYPED]),
]
OTHERS = [
    (Color, ["red"]),
    (bytes, [b"abc"]),
    (timedelta, [timedelta(minutes=3)]),
    (Decimal | str, ["007"]),
    (Coupon | Line, [Line()]),
    (Doubled, [Doubled()]),
    (Initialized, [Initialized()]),
    (SerializeAsAny[Line], [TaxedLine()]),
    (Annotated[str, StringConstraints(to_upper=True)], ["a"]),
    (Annotated[int, AfterValidator(lambda units: units * 100)], [5]),
    (Annotated[int, PlainSerializer(lambda cents: cents // 100)], [500]),
    (Annotated[int, Field(default=1, serialization_alias="other")], [5]),
    (Annotated[int, Field(alias="field_0")], [5]),
]
SETTINGS = [
    {"alias_generator": to_camel},
    {"alias_generator": to_camel, "validate_by_alias": False},
    {"extra": "allow"},
    {"extra": "forbid"},
    {"strict": True},
    {"str_strip_whitespace": True},
    {"str_to_lower": True},
    {"use_enum_values": True},
    {"coerce_numbers_to_str": True},
    {"ser_json_bytes": "base64"},
    {"ser_json_temporal": "milliseconds"},
    {"ser_json_inf_nan": "strings"},
    {"polymorphic_serialization": True},
]
ASSIGNED = [
    *("7", " Padded ", "yes", 1, True, 0.19, 2**60 + 1, float("inf"), None, LOCAL, date(1970, 1, 2), Decimal(7)),
    *([1], ["7"], {"cents": "7"}, Coupon(), [Coupon()], {"a": [Coupon()]}, TaxedLine(), (Line(),)),
    *((Coupon(), Line()), ("7", LOCAL), ("7", Line()), {1: "a", "1": LOCAL}),
]


def generated(seed):
    choose = random.Random(seed)
    kinds = [choose.choice(OTHERS if choose.random() < 0.15 else PLAIN) for _ in range(choose.randint(1, 3))]
    fields = {f"field_{index}": annotation for index, (annotation, _) in enumerate(kinds)}
    settings = choose.choice(SETTINGS) if choose.random() < 0.4 else {}
    kind = pydantic.create_model("Generated", __config__=settings, **fields)
    values = {name: choose.choice(inputs) for name, (_, inputs) in zip(fields, kinds, strict=True)}
    model = kind.model_validate(values, strict=False, by_name=True)
    if choose.random() < 0.5:
        setattr(model, choose.choice(list(fields)), choose.choice(ASSIGNED))
    return model


def is_rejected(model):
    with suppress(InvalidEvent):
        Event.json(model, tenant_id="t")
        return False
    return True


@pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")
def test_reading_back_accepts_every_model_that_skips_it(monkeypatch):
    monkeypatch.setattr(round_trips, "is_plain", lambda _: False)
    outcomes = Counter()
    for seed in range(effort(30_000, sample=600)):
        try:
            model = generated(seed)
            Event.json(model, tenant_id="t", event_type="Generated")
        except ValueError:  # it can't be created or written
            continue
        outcome = (is_plain(model), is_rejected(model))
        assert outcome != (True, True), f"seed {seed}: {model!r}"
        outcomes[outcome] += 1
    assert min(outcomes[True, False], outcomes[False, True]) > outcomes.total() / 20


def test_a_model_with_plain_fields_is_not_read_back(monkeypatch):
    class Order(BaseModel, alias_generator=to_camel, validate_by_name=True):
        placed_at: datetime | None = None
        lines: list[Line]
        details: dict[str, Any] = {"at": LOCAL}
        old: Line | None = Field(None, deprecated=True)  # reading this attribute would warn

    read = []
    monkeypatch.setattr(round_trips, "_reader_of", read.append)
    Event.json(Order(lines=[Line()]), tenant_id="t")
    assert read == []
    Event.json(Doubled(), tenant_id="t")
    assert read == [Doubled]


@pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")
def test_models_that_were_assigned_to_each_others_places_are_rejected():
    class Sale(BaseModel):
        parts: tuple[Line, Coupon]

    assert is_rejected(Sale.model_construct(parts=(Coupon(), Line())))
