"""`parse` raises an error if a model can't read back what it wrote, or would round an integer."""

from dataclasses import asdict, dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated
from uuid import UUID, uuid4

import pydantic
import pytest
from pydantic import (
    AliasChoices,
    AliasGenerator,
    AliasPath,
    BaseModel,
    Field,
    Secret,
    SecretBytes,
    SecretStr,
    create_model,
    field_serializer,
)
from pydantic.alias_generators import to_camel

from claim_check import Event, InvalidEvent, InvalidPayload, InvalidSetting
from claim_check.testing import run
from tests.support.rows import SECRET, opened


def invoice_with(config=None, **options):
    return create_model("Invoice", __config__=config, net_cents=(int, Field(0, **options)))


Renamed = invoice_with(serialization_alias="netCents")


@dataclass
class Line:
    net_cents: Annotated[int, Field(serialization_alias="netCents")] = 0


def parse(content, model):
    with opened(content, "application/json") as stream:
        return stream.parse(model)


def round_trip(sent):
    return parse(Event.json(sent, event_type="Filed", tenant_id="acme").payload, type(sent))


@pytest.mark.parametrize(
    "model, choices",
    [
        (Renamed, ("net_cents", "netCents")),
        (invoice_with({"alias_generator": AliasGenerator(serialization_alias=to_camel)}), ("net_cents", "netCents")),
        (invoice_with({"defer_build": True}, serialization_alias="nettó"), ("net_cents", "nettó")),
        (invoice_with(validation_alias="net"), ("net", "net_cents")),
    ],
)
def test_an_unread_key_gets_an_error_whose_fix_works(model, choices):
    with pytest.raises(InvalidPayload, match=r"Invoice\.net_cents would get its default") as raised:
        round_trip(model.model_construct(net_cents=150))
    assert f"validation_alias=AliasChoices{choices}" in str(raised.value)
    fixed = invoice_with(serialization_alias=choices[1], validation_alias=AliasChoices(*choices))
    assert round_trip(fixed(net_cents=150)).net_cents == 150


@pytest.mark.parametrize("name", ["lines", "default", "type", "config"])
@pytest.mark.parametrize("nested", [Renamed, Line])
def test_nested_fields_are_checked(name, nested):
    outer = create_model("Outer", **{name: (list[nested] | None, None)})
    with pytest.raises(InvalidPayload, match="netCents"):
        round_trip(outer(**{name: [nested(net_cents=150)]}))


@pytest.mark.parametrize(
    "model, content, expected",
    [
        (Renamed, '{"net_cents": 1}', 1),
        (Renamed, '{"net_cents" : 1, "netCents": 2}', 1),
        (Renamed, '{"note": "netCents", "code": "**********"}', 0),
        (Renamed, '{"netCents": 0, "source": {"netCents": 1}}', 0),
        (invoice_with(alias="netCents"), '{"netCents": 1}', 1),
        (create_model("Order", __base__=invoice_with(validation_alias="net"), n=(int, 0)), '{"net_cents": 1}', 0),
        (invoice_with({"populate_by_name": True}, validation_alias="net"), '{"net_cents": 1}', 1),
        (invoice_with(validation_alias=AliasChoices("a", AliasPath("b", 0))), '{"b": [1], "net_cents": 2}', 1),
    ],
)
def test_there_is_no_error_if_nothing_is_lost(model, content, expected):
    assert parse(content, model).net_cents == expected


def test_one_object_is_enough_wherever_it_is():
    with pytest.raises(InvalidPayload, match="netCents"):
        parse('{"7": [' + '{"net_cents": 1},' * 5000 + '{"netCents": 1}]}', dict[int, list[Renamed]])


@pytest.mark.parametrize("number", ["9007199254740993.0", "-9007199254740993.0", "1.2345678901234E+18"])
def test_an_integer_is_not_rounded(number):
    with pytest.raises(InvalidPayload, match="digits only"):
        parse(f'{{"net_cents": {number}}}', invoice_with())
    assert parse(f"[{int(Decimal(number))}, 9007199254740992.0]", list[int]) == [int(Decimal(number)), 2**53]
    assert parse(f"[{number}]", list[float]) == [float(number)]


class Payment(BaseModel):
    total: Decimal
    rate: float
    day: date | str


@pytest.mark.parametrize("rate", ["0.30000000000000004", "0.10000000000000001"])
def test_a_long_float_does_not_leave_a_date_as_a_string(rate):
    payment = parse(f'{{"total": 1.5, "rate": {rate}, "day": "2026-07-01"}}', Payment)
    assert payment == Payment(total=Decimal("1.5"), rate=float(rate), day=date(2026, 7, 1))


def test_a_long_decimal_does_not_leave_a_date_as_a_string():
    total = "12345678901234567.89"
    with pytest.raises(InvalidPayload, match="send such numbers as strings"):
        parse(f'{{"total": {total}, "rate": 1, "day": "2026-07-01"}}', Payment)
    payment = parse(f'{{"total": "{total}", "rate": 1, "day": "2026-07-01"}}', Payment)
    assert (payment.total, payment.day) == (Decimal(total), date(2026, 7, 1))
    assert parse(f'{{"total": {total}, "rate": 1, "day": "soon"}}', Payment).total == Decimal(total)


@pytest.mark.parametrize("secret_type", [SecretStr, SecretBytes, Secret[str]])
def test_a_masked_secret_is_not_taken_for_the_secret(secret_type):
    model = create_model("Payout", accounts=(list[secret_type], ...))
    sent = create_model("Payout", accounts=(list[SecretStr], ...))(accounts=[SECRET])
    with pytest.raises(InvalidPayload, match=r"masked.*field_serializer"):
        parse(Event.json(sent, event_type="Filed", tenant_id="acme").payload, model)


def test_a_secret_arrives_if_its_field_has_the_advised_serializer():
    class Payout(BaseModel):
        account: SecretStr

        @field_serializer("account")
        def reveal(self, value):
            return value.get_secret_value()

    assert round_trip(Payout(account=SECRET)).account.get_secret_value() == SECRET


@pydantic.dataclasses.dataclass
class User:
    user_id: str = Field(alias="userId")
    password: str = Field("", exclude=True)


def test_a_dataclass_is_not_published_with_an_excluded_field():
    def published(document):
        return Event.json(document, event_type="Saved", tenant_id="acme").payload

    user = User(userId="a", password="b")
    with pytest.raises(InvalidEvent, match="password would be stored despite exclude=True"):
        published(user)
    assert published(pydantic.TypeAdapter(User).dump_python(user)) == b'{"user_id":"a"}'
    assert published(asdict(user)) == b'{"user_id":"a","password":"b"}'


def test_a_dataclass_with_an_excluded_field_can_be_the_item_of_a_load():
    users, applied = [User(userId="a")], []
    run(lambda _, tx: tx.load(users, lambda batch, _: applied.extend(batch)), interruptions=0)
    assert applied == users


def test_a_dataclass_is_published_without_the_alias_that_it_reads():
    @pydantic.dataclasses.dataclass
    class Invoice:
        net_cents: int = Field(0, alias="netCents")

    with pytest.raises(InvalidPayload, match="writes the key 'net_cents' but reads 'netCents'"):
        round_trip(Invoice(netCents=150))


@pytest.mark.parametrize("decorate", [dataclass, pydantic.dataclasses.dataclass])
@pytest.mark.parametrize("default", [{"default_factory": uuid4}, {"default": None}])
def test_a_field_outside_init_gets_an_error_whose_fix_works(decorate, default):
    def sent(**options):
        @decorate
        class Placed:
            cents: int
            event_id: UUID | None = field(**options, **default)

        placed = Placed(4)
        placed.event_id = UUID(int=7)
        return placed

    with pytest.raises(InvalidPayload, match=r"Placed\.event_id.* Fix: replace init=False with kw_only=True"):
        round_trip(sent(init=False))
    assert round_trip(sent(kw_only=True)).event_id == UUID(int=7)


@dataclass
class Derived:
    cents: int
    double: int = field(init=False)
    triple: int = field(init=False, default=0)
    parts: list[int] = field(init=False, default_factory=list)
    euros: Decimal = field(init=False, default_factory=lambda: Decimal(0))
    due: datetime = field(init=False, default_factory=lambda: datetime.now(UTC))
    kind: str = field(init=False, default="derived")

    def __post_init__(self):
        self.double, self.triple, self.euros = 2 * self.cents, 3 * self.cents, Decimal(self.cents) / 100
        self.parts.append(self.cents)
        self.due = datetime(2026, 7, self.cents, tzinfo=UTC)


def test_a_field_that_post_init_derives_is_not_lost():
    assert round_trip(Derived(4)) == Derived(4)
    stale = asdict(Derived(4)) | {"double": 1, "triple": 1, "parts": [], "euros": "0.040"}
    assert parse(Event.json(stale, event_type="Filed", tenant_id="acme").payload, Derived) == Derived(4)


@pytest.mark.parametrize("decorate", [dataclass, pydantic.dataclasses.dataclass])
@pytest.mark.parametrize("default", [{}, {"default": ""}, {"default_factory": str}])
def test_an_id_that_post_init_generates_does_not_replace_the_senders(decorate, default):
    @decorate
    class Placed:
        cents: int
        id: str = field(init=False, **default)

        def __post_init__(self):
            self.id = uuid4().hex

    with pytest.raises(InvalidPayload, match=r"Placed\.id, which the class replaces.* kw_only=True"):
        parse(b'{"orders": [{"cents": 3}, {"cents": 4, "id": "o-1"}]}', dict[str, list[Placed]])
    for content in (b"cents,id\n4,o-1\n", b"cents,id\n" + b"4,o-1\n" * 500, b'{"cents": 4, "id": "o-1"}\n' * 500):
        with opened(content) as stream, pytest.raises(InvalidSetting, match=r"Placed\.id, which the class"):
            stream.rows(Placed)
    assert parse(b'{"cents": 4}', Placed).cents == 4, "nothing is lost"


@dataclass
class Priced:
    count: int
    total: float = field(init=False)
    ratio: float = field(init=False)
    digest: bytes = field(init=False)
    unset: int = field(init=False)

    def __post_init__(self):
        self.total, self.ratio, self.digest = self.count * 1.1, float("nan"), b"\xff"


def test_a_derived_value_can_differ_from_the_senders():
    assert parse(b'{"count": 3, "total": 3.3, "ratio": null, "digest": "ff", "unset": 1}', Priced).total == 3 * 1.1
    with opened(b"count,total,ratio,unset\n3,3.3,,1\n") as stream:
        assert [row.total for row in stream.rows(Priced)] == [3 * 1.1]


def test_a_derived_object_needs_no_repr_of_its_own():
    made = []  # so that no address is used twice

    class Money: ...

    @dataclass
    class Line:
        cents: int
        price: object = field(init=False)

        def __post_init__(self):
            self.price = Money()
            made.append(self.price)

    assert parse(b'{"cents": 1, "price": "0.01"}', Line).cents == 1
    with opened(b"cents,price\n1,0.01\n") as stream:
        assert len(stream.rows(Line)) == 1


@pytest.mark.parametrize("content", [b"Batch,7\n\nid,cents\no-1,4\n", b'{"id": "o-1", "cents": 4}'])
def test_a_generated_field_can_be_named_like_a_title_or_another_fields_column(content):
    @dataclass
    class Placed:
        id: str
        cents: int
        _id: str = field(init=False)
        batch: str = field(init=False)

        def __post_init__(self):
            self._id = self.batch = uuid4().hex

    with opened(content) as stream:
        assert [row.id for row in stream.rows(Placed)] == ["o-1"]


# --- Tiny numbers -----------------------------------------------------------------------------------------------------
# The limit of the reference's promise that `parse` keeps a Decimal's digits.


def test_a_number_below_the_range_of_a_float_must_be_sent_as_a_string():
    parsed = []
    run(lambda message, _: parsed.extend(message.parse(list[Decimal])), b'[1e-300, 1e-400, "1e-400"]')
    assert parsed == [Decimal("1e-300"), 0, Decimal("1e-400")]
