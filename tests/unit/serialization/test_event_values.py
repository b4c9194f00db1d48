"""The documents and ids that publishers pass."""

import dataclasses
import enum
import json
from collections.abc import Sequence
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated, Any, NamedTuple
from uuid import UUID

import numpy as np
import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

from claim_check import AlreadyStaged, Event, InvalidEvent
from claim_check.testing import InMemoryOutbox, run

ID = UUID("0b5bd1a2-6f2f-4a3e-9d2b-5a3f6c2d9e10")


class Status(enum.Enum):
    PAID = "paid"


class Kind(str, enum.Enum):  # noqa: UP042 - its format differs from its value
    PLACED = "OrderPlaced"


class Rate(Decimal, enum.Enum):
    LOW = Decimal("0.07")


@dataclasses.dataclass
class Line:
    price: Decimal


class Order(pydantic.BaseModel):
    order_id: UUID = pydantic.Field(alias="orderId")
    total: Decimal
    link: pydantic.HttpUrl


class Holder(pydantic.BaseModel):
    content: object


def encoded(document):
    return Event.json(document, event_type="A", tenant_id="t").payload.decode()


@pytest.mark.parametrize(
    "document, text",
    [
        ({"total": Decimal("19.99")}, '{"total":19.99}'),
        ([Decimal("1.10"), Decimal("1E+3"), Decimal("0." + "1" * 50)], f"[1.10,1E+3,0.{'1' * 50}]"),
        (datetime(2026, 7, 6, 10, tzinfo=UTC), '"2026-07-06T10:00:00+00:00"'),
        ({date(2026, 7, 6): ID, Status.PAID: Status.PAID}, f'{{"2026-07-06":"{ID}","paid":"paid"}}'),
        ([Line(Decimal("2.5"))], '[{"price":2.5}]'),
        (["\0", Decimal(1), {"\0": '"\0'}, Decimal(2)], r'["\u0000",1,{"\u0000":"\"\u0000"},2]'),
        ([Rate.LOW], "[0.07]"),
        ([np.int64(3), np.float64(19.99), np.array([19.99], dtype="float32")], "[3,19.99,[19.99]]"),
    ],
)
def test_event_json_encodes_common_python_types(document, text):
    assert encoded(document) == text


def test_a_pydantic_model_is_encoded_as_its_own_json_and_round_trips():
    order = Order(orderId=ID, total=Decimal("19.99"), link="https://example.com/a")
    assert encoded(order) == order.model_dump_json(by_alias=True)
    assert Order.model_validate_json(encoded(order)) == order


SCALARS = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text()


@given(st.recursive(SCALARS, lambda inner: st.lists(inner) | st.tuples(inner) | st.dictionaries(SCALARS, inner)))
def test_plain_values_encode_like_json_dumps_even_next_to_a_decimal(document):
    text = json.dumps(document, ensure_ascii=False, separators=(",", ":"))
    assert encoded(document) == text
    assert encoded([document, Decimal(1)]) == f"[{text},1]"


@pytest.mark.parametrize(
    "value, problem",
    [
        (float("inf"), "is a float that is NaN or infinite"),
        (Decimal("NaN"), "is a Decimal that is NaN or infinite"),
        (b"4711", "is of type bytes"),
        ({4711}, "is a set"),
        (complex(4711), "is of type complex"),
        ("4711\ud800", "has text with a lone surrogate"),
        ({(4711,): 1}, "has a key of type tuple"),
        (Holder(content=range(4711)), "is a Holder that pydantic cannot serialize"),
    ],
    ids=ascii,
)
def test_an_unencodable_value_is_reported_with_its_path_and_type(value, problem):
    with pytest.raises(InvalidEvent) as caught:
        encoded({"lines": [{"price": value}]})
    assert f"cannot be encoded as JSON: lines[0].price {problem}" in str(caught.value)
    assert "4711" not in str(caught.value)


TAGS = {"red", "green", "4711"}


class Tagged(pydantic.BaseModel, frozen=True):
    tags: frozenset[str] = frozenset(TAGS)


class Tree(pydantic.BaseModel):
    children: list[Tree] = []
    tags: set[str] = set()


class Open(pydantic.BaseModel, extra="allow"):
    pass


class Computed(pydantic.BaseModel):
    @pydantic.computed_field
    @property
    def tags(self) -> set[str]:
        return TAGS


@dataclasses.dataclass
class TaggedRow:
    tags: set[str]


def model_with(annotation, value):
    return pydantic.create_model("Order", metadata=annotation)(metadata=value)


@pytest.mark.parametrize(
    "annotation, value, path",
    [
        (set[str], TAGS, "metadata"),
        (frozenset[int] | None, {1, 9}, "metadata"),
        (Any, [TAGS], "metadata[0]"),
        (dict, {"tags": TAGS}, "metadata.tags"),
        (Sequence[set[str]], [TAGS], "metadata[0]"),
        (tuple[int, Tagged], (1, Tagged()), "metadata[1].tags"),
        (set[Tagged], {Tagged()}, "metadata[0].tags"),
        (Tree, Tree(children=[Tree(tags=TAGS)]), "metadata.children[0].tags"),
        (Open, Open(tags=TAGS), "metadata.tags"),
        (Computed, Computed(), "metadata.tags"),
        (Any, pydantic.dataclasses.dataclass(TaggedRow)(TAGS), "metadata.tags"),
        (TaggedRow, TaggedRow(TAGS), "metadata.tags"),
        (NamedTuple("Pair", [("tags", set[str])]), (TAGS,), "metadata[0]"),
        (pydantic.RootModel[set[str]], TAGS, "metadata.root"),
        (Annotated[set[str], pydantic.AfterValidator(set), pydantic.Field(min_length=1)], TAGS, "metadata"),
    ],
)
def test_a_set_in_a_model_is_rejected_with_its_path(annotation, value, path):
    with pytest.raises(InvalidEvent) as caught:
        encoded({"order": model_with(annotation, value)})
    assert f"order.{path} is a set" in str(caught.value)
    assert "4711" not in str(caught.value)


class SortedTags(pydantic.BaseModel):
    tags: set[str] = TAGS
    notes: Any = None

    @pydantic.field_serializer("tags", when_used="json")
    def in_order(self, tags):
        return sorted(tags)


@dataclasses.dataclass
class SortedRow:
    tags: Annotated[set[str], pydantic.PlainSerializer(sorted)]
    notes: Any = None


class TagLine(Tagged):
    @pydantic.model_serializer
    def as_line(self):
        return " ".join(sorted(self.tags))


@pytest.mark.parametrize(
    "annotation, value, written",
    [
        (set[str], set(), []),
        (set[str], {"red"}, ["red"]),
        (list[Annotated[set[str], pydantic.PlainSerializer(sorted)]], [TAGS], [sorted(TAGS)]),
        (SortedTags, SortedTags(), {"tags": sorted(TAGS), "notes": None}),
        (Any, SortedTags(), {"tags": sorted(TAGS), "notes": None}),
        (SortedRow, SortedRow(TAGS), {"tags": sorted(TAGS), "notes": None}),
        (Any, TagLine(), "4711 green red"),
        (Annotated[set[str], pydantic.Field(exclude=True)], TAGS, None),
    ],
)
def test_a_models_set_is_accepted_if_its_order_cannot_vary(annotation, value, written):
    assert json.loads(encoded(model_with(annotation, value))).get("metadata") == written


@pytest.mark.parametrize(
    "value, text",
    [(pydantic.HttpUrl("https://a.example/b"), "https://a.example/b"), (pydantic.SecretStr("a"), "*" * 10)],
)
def test_a_url_or_a_secret_can_be_in_an_untyped_field(value, text):
    assert json.loads(encoded(Holder(content={"value": value}))) == {"content": {"value": text}}


@pytest.mark.parametrize("field", ["message_id", "idempotency_key", "correlation_id", "group_id", "tenant_id"])
@pytest.mark.parametrize("value, text", [(ID, str(ID)), (0, "0"), (np.int64(7), "7"), (Status.PAID, "paid")])
def test_a_non_string_id_is_converted_to_a_string(field, value, text):
    event = Event("A", payload=b"", **{"tenant_id": "t", field: value})
    assert getattr(event, field) == text
    assert dataclasses.replace(event) == event


def test_a_handler_receives_ids_as_strings():
    received = []
    references = {"order": ID, "line": np.int64(7)}
    run(
        lambda message, _: received.append(message),
        event_type=Kind.PLACED,
        tenant_id=7,
        message_id=ID,
        domain_ref=references,
    )
    (message,) = received
    assert (message.event_type, message.tenant_id, message.message_id) == ("OrderPlaced", "7", str(ID))
    assert message.domain_ref == {"order": str(ID), "line": 7}


def test_an_id_and_its_string_form_identify_the_same_event():
    outbox = InMemoryOutbox()
    with outbox.transaction() as tx:
        outbox.stage(Event("A", tenant_id=7, message_id=ID, payload=b"x"), tx)
    with pytest.raises(AlreadyStaged), outbox.transaction() as tx:
        outbox.stage(Event("A", tenant_id="7", message_id=str(ID), payload=b"x"), tx)
