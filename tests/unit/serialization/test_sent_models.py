"""A model arrives with the fields and the values that it was sent with, or is rejected."""

import dataclasses
import gc
import itertools
import json
import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from contextvars import Context
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import cached_property
from typing import Annotated, Any, Literal, NamedTuple, TypedDict

import numpy as np
import pydantic
import pytest
import sqlmodel
from pydantic import AfterValidator, BaseModel, BeforeValidator, Field, PlainSerializer, SerializeAsAny

from claim_check import Event, InvalidEvent, Table, TransactionLimit
from claim_check.consume.reasons import reason_of
from claim_check.serialization import round_trips
from claim_check.serialization.refusals import running_units
from claim_check.testing import InMemoryOutbox, run


def sent(model, **fields):
    return json.loads(Event.json(model, tenant_id="t", **fields).payload)


def paid(annotation, value, **options):
    return pydantic.create_model("Paid", payment=(annotation, ...), **options)(payment=value)


# --- A subclass in a field --------------------------------------------------------------------------------------------


class Payment(BaseModel):
    cents: int = 100


class CardPayment(Payment):
    fee: int = 4711


class CashPayment(Payment):
    def change(self):
        return 0


@dataclasses.dataclass
class Transfer:
    cents: int = 100


@dataclasses.dataclass
class ForeignTransfer(Transfer):
    fee: int = 4711


@pydantic.dataclasses.dataclass
class Debit:
    cents: int = 100


@pydantic.dataclasses.dataclass
class ForeignDebit(Debit):
    fee: int = 4711


@dataclasses.dataclass
class PlainDebit(Debit):
    fee: int = 4711


class UrgentDebit(Debit):
    pass


@dataclasses.dataclass
class Receipt:
    payment: Payment


class Pair(NamedTuple):
    payment: Payment


class Entry(TypedDict):
    payment: Payment


class Ledger(BaseModel, extra="allow"):
    parts: list[Ledger] = []
    payment: Payment | None = None


class Wrapped(BaseModel):
    payment: Payment

    @pydantic.model_serializer(mode="wrap")
    def with_version(self, write):
        return {**write(self), "version": 1}


CARD = CardPayment()
WHOLE = {"cents": 100, "fee": 4711}


@pytest.mark.parametrize(
    "annotation, value, path",
    [
        (Payment, CARD, "payment.fee"),
        (BaseModel, CARD, "payment.cents"),
        (Payment | None, CARD, "payment.fee"),
        (Sequence[Payment], [Payment(), CARD], "payment[1].fee"),
        (dict[int, tuple[Payment, CardPayment]], {7: (CARD, CARD)}, "payment.*[0].fee"),
        (pydantic.RootModel[list[Payment]], [CARD], "payment[0].fee"),
        (pydantic.InstanceOf[Payment], CARD, "payment.fee"),
        (Pair, Pair(CARD), "payment[0].fee"),
        (Entry, {"payment": CARD}, "payment.payment.fee"),
        (Receipt, Receipt(CARD), "payment.payment.fee"),
        (Wrapped, Wrapped(payment=CARD), "payment.payment.fee"),
        (Ledger, Ledger(parts=[Ledger(payment=CARD)]), "payment.parts[0].payment.fee"),
        (Ledger, Ledger(other=Ledger(payment=CARD)), "payment.other.payment.fee"),
        (dict, {"a": [Receipt(Ledger(payment=CARD))]}, "payment.a[0].payment.payment.fee"),
        (SerializeAsAny[BaseModel], Ledger(payment=CARD), "payment.payment.fee"),
        (Debit, ForeignDebit(), "payment.fee"),
        (list[Transfer], [ForeignTransfer()], "ForeignTransfer.fee"),
        (Debit, PlainDebit(), "PlainDebit.fee"),
        (Any, PlainDebit(), "PlainDebit.fee"),
    ],
)
def test_a_field_that_pydantic_would_drop_is_reported_without_its_value(annotation, value, path):
    with pytest.raises(InvalidEvent) as caught:
        sent(paid(annotation, value), event_type="Paid")
    assert f"JSON: {path} would be lost" in str(caught.value)
    assert "runs the base's validators again" in str(caught.value)
    assert "4711" not in str(caught.value)


@pytest.mark.parametrize(
    "annotation, value, written",
    [
        (Payment, CashPayment(), {"cents": 100}),
        (Payment | CardPayment, CARD, WHOLE),
        (Transfer | ForeignTransfer, ForeignTransfer(), WHOLE),
        (SerializeAsAny[Payment], CARD, WHOLE),
        (SerializeAsAny[Transfer], ForeignTransfer(), WHOLE),
        (list[Any], [CARD, ForeignTransfer()], [WHOLE, WHOLE]),
        (tuple[Debit, Payment], (UrgentDebit(), CashPayment()), [{"cents": 100}] * 2),
        (Annotated[Payment, PlainSerializer(lambda payment: payment.cents)], CARD, 100),
        (Annotated[Transfer, PlainSerializer(lambda transfer: transfer.cents)], ForeignTransfer(), 100),
        (Annotated[Payment, Field(exclude=True)], CARD, None),
        (tuple[Iterable[int], Payment], ([1, 2], CashPayment()), [[1, 2], {"cents": 100}]),
    ],
)
def test_a_subclass_is_accepted_if_nothing_is_dropped_by_accident(annotation, value, written):
    assert sent(paid(annotation, value), event_type="Paid").get("payment") == written


def test_a_subclass_is_noticed_even_if_it_is_defined_after_the_first_event():
    class Base(BaseModel):
        pass

    class Held(BaseModel):
        value: Base

    assert sent(Held(value=Base())) == {"value": {}}

    class Late(Base):
        fee: int = 1

    with pytest.raises(InvalidEvent, match=r"value\.fee would be lost"):
        sent(Held(value=Late()))


def test_a_subclass_is_kept_or_dropped_as_advised():
    class Card(Payment):
        kind: Literal["card"] = "card"
        fee: int = 3

    class Cash(Payment):
        kind: Literal["cash"] = "cash"

    class User(BaseModel, revalidate_instances="subclass-instances"):
        name: str = "Ana"

    class StoredUser(User):
        password: str = "secret"

    config = {"revalidate_instances": "subclass-instances"}
    assert sent(paid(Cash | Card, Card())) == {"payment": {"cents": 100, "kind": "card", "fee": 3}}
    assert sent(paid(User, StoredUser())) == {"payment": {"name": "Ana"}}
    assert sent(paid(Transfer, ForeignTransfer(), __config__=config)) == {"payment": {"cents": 100}}


def test_a_models_own_dump_decides_what_is_written():
    class Whole(BaseModel):
        payments: tuple[Payment, Transfer] = (CARD, ForeignTransfer())

        def model_dump(self, *, mode, by_alias):
            return super().model_dump(mode=mode, by_alias=by_alias, serialize_as_any=True)

    assert sent(Whole()) == {"payments": [WHOLE, WHOLE]}


@pytest.mark.parametrize("payment, calls", [(Payment(), 1), (CashPayment(), 2)])
def test_a_serializer_can_write_another_key_each_time_and_runs_again_only_for_a_subclass(payment, calls):
    numbers = itertools.count()
    sealed = Annotated[Any, PlainSerializer(lambda _: {str(next(numbers)): 0})]
    assert sent(paid(tuple[sealed, Payment], (1, payment)), event_type="Paid")["payment"][0] == {"0": 0}
    assert next(numbers) == calls


def test_a_value_with_a_serializer_can_refer_to_its_parent():
    model = paid(Annotated[Any, PlainSerializer(len)], [])
    model.payment.extend([model, model.payment])
    assert sent(model, event_type="Paid") == {"payment": 2}


# --- A model that reads its own JSON as another class -----------------------------------------------------------------

NOON = {"at": datetime(2026, 7, 6, 12, tzinfo=UTC)}  # arrives as a string, so its model is compared field by field


class Deposit(BaseModel):
    cents: int = 100
    branch: str | None = None


class Note(BaseModel, extra="allow"):
    cents: int = 100


class SignedNote(Note):
    by: str = "clerk"


class DraftPayment(Payment):
    draft: bool = Field(default=True, exclude=True)


class Batch[Item](BaseModel):
    items: list[Item]
    details: dict[str, Any] = NOON

    @cached_property
    def size(self):
        return len(self.items)


@pytest.mark.parametrize(
    "model, problem",
    [
        (paid(Deposit | Payment, Payment()), "payment would arrive as a Deposit, but is a Payment"),
        (paid(CardPayment | Payment, Payment()), "payment would arrive as a CardPayment, but is a Payment"),
        (Receipt(CARD), "payment would arrive as a Payment, but is a CardPayment"),
        (paid(SerializeAsAny[Payment], CARD), "payment would arrive as a Payment"),
        (paid(dict[int, list[Deposit | Payment]], {7: [Deposit(), Payment()]}), "payment.*[1] would arrive as a"),
        (Batch[SerializeAsAny[Transfer]](items=[ForeignTransfer()]), "items[0] would arrive as a Transfer"),
    ],
)
def test_a_model_that_names_its_event_must_read_back_its_classes(model, problem):
    with pytest.raises(InvalidEvent, match="Literal tag") as caught:
        sent(model)
    assert problem in str(caught.value)
    assert sent(model, event_type="Paid")


def test_two_classes_that_trade_places_are_noticed_although_the_json_is_the_same():
    class Refund(BaseModel):
        cents: int = 100

    annotation = tuple[Payment, Refund, Payment | Refund, Refund | Payment]
    with pytest.raises(InvalidEvent, match=r"payment\[2\] would arrive as a Payment"):
        sent(paid(annotation, (Payment(), Refund(), Refund(), Payment())))


def test_another_class_is_noticed_even_if_it_cannot_be_written():
    class Routed(Deposit):
        @pydantic.computed_field
        def route(self) -> int:
            return {"north": 1}[self.branch]

    with pytest.raises(InvalidEvent, match="would arrive as a Routed"):
        sent(paid(Routed | Payment, Payment()))


def test_changes_are_not_listed_if_the_json_and_the_classes_are_the_same(monkeypatch):
    @dataclasses.dataclass
    class Filed:
        items: list[Batch[int] | Payment]

    listed = []
    monkeypatch.setattr(round_trips, "changes_between", lambda *models: listed.append(models))
    items = [Batch[int](items=[1]), Payment()]
    sent(Filed(items))
    sent(paid(list[Batch[int] | Payment], items))
    assert listed == []


def test_a_model_is_sent_if_it_loses_no_field_to_another_class():
    @dataclasses.dataclass
    class Filed:
        batch: Batch[int]
        note: Note
        payments: list[Payment]
        anything: Any

    batch = Batch(items=[1])
    assert batch.size == 1
    assert sent(Filed(batch, SignedNote(), [CashPayment(), DraftPayment()], CARD))["anything"] == WHOLE
    assert sent(paid(Annotated[Deposit | Payment, Field(default=Deposit(), exclude=True)], Payment())) == {}


def test_a_generic_model_is_sent_because_its_handler_names_the_type_argument():
    @dataclasses.dataclass
    class Changed[Subject: Payment]:
        subject: Subject

    assert sent(Changed[CardPayment](CARD)) == {"subject": WHOLE}


# --- A row that hasn't loaded its columns -----------------------------------------------------------------------------


class ParcelFields(sqlmodel.SQLModel):
    id: int | None = sqlmodel.Field(default=None, primary_key=True)
    grams: int = 500


class Parcel(ParcelFields, table=True):
    label: str = sqlmodel.Field(default="fragile", exclude=True)

    @pydantic.computed_field
    def is_heavy(self) -> bool:  # reading a column loads the row
        return self.grams > 1000


@pytest.fixture
def session():
    engine = sqlmodel.create_engine("sqlite://")
    Parcel.__table__.create(engine)
    with sqlmodel.Session(engine) as opened:
        yield opened
    engine.dispose()


@pytest.fixture
def parcel(session):
    row = Parcel()
    session.add(row)
    session.commit()
    return row


HOLDERS = {
    "alone": lambda row: row,
    "list": lambda row: paid(list[Parcel], [Parcel(), row]),
    "untyped": lambda row: paid(dict, {"parcel": Receipt(row)}),
    "dict": lambda row: {"id": 1, "parcel": row},
}


@pytest.mark.parametrize("holder", HOLDERS.values(), ids=HOLDERS)
def test_a_committed_row_is_not_sent_without_its_columns(parcel, holder):
    with pytest.raises(InvalidEvent, match=r"would lose Parcel\.id"):
        sent(holder(parcel), event_type="Weighed")


@pytest.mark.parametrize("holder", HOLDERS.values(), ids=HOLDERS)
def test_a_handler_cannot_store_or_skip_a_committed_row(parcel, holder):
    def handle(_, tx):
        tx.put(Table("rows", partition_key="id"), {"id": "a"})
        with suppress(TransactionLimit):
            tx.put(Table("rows", partition_key="id"), holder(parcel))

    result = run(handle, max_attempts=1)
    assert result.rows("rows") == []
    assert "would lose Parcel.id" in str(result.error)


def test_a_row_is_sent_if_it_is_new_copied_as_advised_or_lacks_only_an_excluded_column(session, parcel):
    assert sent(Parcel()) == {"id": None, "grams": 500, "is_heavy": False}
    assert sent(ParcelFields.model_validate(parcel, from_attributes=True)) == {"id": 1, "grams": 500}
    session.expire(parcel, ["label"])
    assert sent(parcel) == {"id": 1, "grams": 500, "is_heavy": False}


def test_a_model_that_contains_itself_is_reported_as_that():
    ledger = Ledger(id="a")
    ledger.parts = [ledger]
    with pytest.raises(InvalidEvent, match="contains itself"):
        sent(ledger)
    error = run(lambda _, tx: tx.put(Table("rows", partition_key="id"), ledger), max_attempts=1).error
    assert "contains itself" in str(error)


# --- A model that reads its own JSON as other values ------------------------------------------------------------------

Cents = Annotated[int, AfterValidator(lambda units: units * 100)]


class Charged(BaseModel):
    cents: Cents


@pydantic.dataclasses.dataclass
class Refunded:
    cents: Cents


@dataclasses.dataclass
class Tipped:
    cents: int

    def __post_init__(self):
        self.cents *= 100


@dataclasses.dataclass
class Settled:
    charges: list[Charged]


Flag = Annotated[bool, BeforeValidator(lambda letter: letter == "Y")]


class Opted(BaseModel):
    is_in: Flag = True


@pydantic.dataclasses.dataclass
class Agreed:
    is_in: Flag


@dataclasses.dataclass
class Polled:
    answer: Opted
    tags: set[str] = ("a",)  # what's read can't be written again


class Survey(BaseModel):
    answers: list[Opted] = []


def surveyed():
    survey = Survey()
    survey.answers.append(Opted(is_in="Y"))
    return survey


@pytest.mark.parametrize(
    "model, path",
    [
        (Opted(), "is_in"),
        (Agreed("Y"), "is_in"),
        (Polled(Opted(is_in="Y")), "answer.is_in"),
        (surveyed(), "answers[0].is_in"),
        (paid(dict[Cents, int], {1: 1}), "payment.*"),
        (Charged(cents=4711), "cents"),
        (Refunded(4711), "cents"),
        (Tipped(4711), "cents"),
        (Settled([Charged(cents=0), Charged(cents=4711)]), "charges[1].cents"),
        (pydantic.RootModel[Cents](4711), "the document"),
        (paid(Annotated[list[int], AfterValidator(lambda lines: [*lines, 4711])], []), "payment"),
        (paid(Decimal | str, "04711"), "payment"),
        (paid(timedelta, timedelta(minutes=3), __config__={"ser_json_temporal": "milliseconds"}), "payment"),
    ],
)
def test_a_model_that_names_its_event_must_read_back_its_values(model, path):
    with pytest.raises(InvalidEvent) as caught:
        sent(model)
    assert f"payload: {path} would arrive with another value" in str(caught.value)
    assert "4711" not in str(caught.value)


def test_a_change_is_noticed_even_if_a_serializer_needs_the_other_fields():
    class Referenced(Charged):
        id: int = 1

        @pydantic.model_serializer(mode="wrap")
        def with_reference(self, write):
            written = write(self)
            return written | {"reference": f"o-{written['id']}"}

    with pytest.raises(InvalidEvent, match="cents would arrive with another value"):
        sent(Referenced(cents=5))


@pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")
def test_a_field_that_a_models_own_dump_leaves_out_counts_as_excluded():
    class Priced(BaseModel):
        price: Decimal = 0
        note: str = ""
        cents: Cents = Field(0, alias="amount")

        def model_dump(self, **options):
            return super().model_dump(exclude={"note"}, **options)

    assert "note" not in sent(Priced(note="private"))
    with pytest.raises(InvalidEvent, match="cents would arrive"):
        sent(Priced(amount=5))


def test_a_model_that_is_only_written_keeps_its_type_and_bytes_as_advised():
    with pytest.raises(InvalidEvent, match='pass event_type="Charged"'):
        sent(Charged(cents=5))
    assert Event.json(Charged(cents=5), tenant_id="t", event_type="Charged").payload == b'{"cents":500}'


@dataclasses.dataclass
class Imported:
    number: int = "7"
    amount: Decimal = Decimal("0." + "3" * 30)
    at: datetime = datetime(2026, 7, 6, tzinfo=UTC)


@dataclasses.dataclass
class Sampled:
    values: np.ndarray


class Renamed(BaseModel):
    order_id: int = Field(serialization_alias="orderId")


def needs_request(value, info):
    return info.context["request"] if info.mode == "json" else value


class Labeled(BaseModel):
    labels: Annotated[list[str] | None, BeforeValidator(lambda labels: labels or [])] = None
    fee: Annotated[Decimal, AfterValidator(lambda fee: round(fee, 2))] = Decimal(0)
    rate: Annotated[float, PlainSerializer(lambda rate: round(rate, 1))] = 0.19

    @pydantic.computed_field
    def serial(self) -> int:
        return len(self.model_fields_set)


@pytest.mark.parametrize(
    "model",
    [
        Labeled(),
        paid(tuple[Labeled, Any], (Labeled(), NOON)),
        Imported(),
        Sampled(np.array([1, 2])),
        Renamed(order_id=1),
        paid(Annotated[str, AfterValidator(str.upper)], "eur"),
        paid(Annotated[int, AfterValidator(needs_request)], 1),
        paid(dict[str, Any], {"at": datetime(2026, 7, 6, tzinfo=UTC), "pair": (1, 2)}),
        paid(pydantic.SecretStr, "secret"),
    ],
)
def test_a_model_is_sent_unchanged_if_it_reads_back_the_same_json_or_cannot_read_it(model):
    assert Event.json(model, tenant_id="t").payload == Event.json(model, tenant_id="t", event_type="A").payload


@pydantic.dataclasses.dataclass
class Minted:
    supply: Decimal


class Quoted(BaseModel):
    vat: Decimal = 0.19
    terms: pydantic.HttpUrl = "https://a.example"


@pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")
def test_a_value_may_be_converted_once_if_it_was_never_validated_or_has_more_digits_than_a_float():
    assert sent(Quoted()) == {"vat": 0.19, "terms": "https://a.example"}
    assigned = Payment()
    assigned.cents = "7"
    assert sent(assigned) == {"cents": "7"}
    assert sent(paid(Transfer, Transfer("7"))) == {"payment": {"cents": "7"}}
    assert Event.json(Minted(Decimal("12345678901234567890.12")), tenant_id="t").payload.endswith(b"890.12}")
    with pytest.raises(InvalidEvent, match=r"payment\[1\] would arrive"):
        sent(paid(tuple[Quoted, Cents], (Quoted(), 5)))


def test_a_timer_that_fires_while_a_model_is_read_back_is_not_swallowed():
    def interrupted(value, info):
        if info.mode == "json":
            raise TimeoutError
        return value

    with pytest.raises(TimeoutError):
        sent(paid(Annotated[int, AfterValidator(interrupted)], 1))


def test_garbage_collection_pauses_while_a_model_is_read_back():
    enabled = []
    sent(paid(Annotated[None, AfterValidator(lambda _: enabled.append(gc.isenabled()))], None))
    assert [*enabled, gc.isenabled()] == [True, False, True]


def test_a_dataclass_is_sent_without_pydantic(monkeypatch):
    @dataclasses.dataclass
    class Counted:
        count: int

    monkeypatch.setitem(sys.modules, "pydantic", None)
    assert sent(Counted(1)) == {"count": 1}


# --- A handler that catches the error ---------------------------------------------------------------------------------


@pytest.mark.parametrize("is_event", [False, True])
@pytest.mark.parametrize(
    "model, problem",
    [(paid(Payment, CARD), "be lost"), (Charged(cents=5), "another value"), (Receipt(CARD), "arrive as a Payment")],
)
def test_a_load_that_skips_bad_cells_cannot_skip_such_a_models_event(model, problem, is_event):
    outbox = InMemoryOutbox()

    def save(rows, tx):
        for row in rows:
            with suppress(ValueError):
                tx.put(Table("rows", partition_key="id"), {"id": row})
                if is_event:
                    outbox.stage(Event.json(model, tenant_id="t", message_id=row), tx)
                else:
                    outbox.stage(model, tx, message_id=row)

    result = run(lambda _, tx: tx.load("abc", save), max_attempts=1)
    assert (result.dead_lettered, result.rows("rows")) == ("HandlerFailed", [])
    assert problem in reason_of(result.error).text


@pydantic.dataclasses.dataclass
class Registered:
    password: str = Field("a", exclude=True)


@pytest.mark.parametrize(
    "document, problem",
    [
        (paid(set[int], {1, 2}), "payment is a set"),
        (Receipt({1, 2}), "payment is a set"),
        (Registered(), "despite exclude=True"),
        ({"cents": 5}, "event_type: missing"),
    ],
)
def test_a_handler_cannot_skip_an_event_that_no_row_could_make_valid(document, problem):
    def handle(_, _tx):
        with suppress(ValueError):
            sent(document)

    assert problem in reason_of(run(handle, max_attempts=1).error).text


def test_a_handler_can_skip_an_event_with_a_bad_value():
    def handle(_, tx):
        with suppress(ValueError):
            sent(Transfer(float("nan")))
        tx.put(Table("rows", partition_key="id"), {"id": "a"})

    assert run(handle).rows("rows") == [{"id": "a"}]


@pytest.mark.parametrize("is_event", [False, True])
def test_a_request_does_not_commit_after_it_has_caught_the_error(is_event):
    outbox = InMemoryOutbox()

    def request():
        with outbox.transaction() as tx, suppress(ValueError):
            tx.put(Table("rows", partition_key="id"), {"id": "a"})
            if is_event:
                Event.json(Charged(cents=5), tenant_id="t")
            else:  # as on a thread, which doesn't inherit the context
                Context().run(outbox.stage, Charged(cents=5), tx, tenant_id="t", message_id="a")

    with pytest.raises(InvalidEvent, match="another value"):
        request()
    assert outbox.writes == []


def test_a_request_is_guarded_after_one_that_overlapped_it_has_ended():
    outbox = InMemoryOutbox()
    first, second = outbox.transaction(), outbox.transaction()
    first.__enter__()
    second.__enter__().put(Table("rows", partition_key="id"), {"id": "a"})
    first.__exit__(None, None, None)
    with suppress(ValueError):
        Event.json(Charged(cents=5), tenant_id="t")
    with pytest.raises(InvalidEvent, match="another value"):
        second.__exit__(None, None, None)
    assert (outbox.writes, running_units.get()) == ([], ())


def test_the_test_kit_checks_a_model_that_names_its_event():
    with pytest.raises(InvalidEvent, match="another value"):
        run(lambda _: None, Charged(cents=5))


def test_a_loads_items_can_be_models_that_could_not_be_sent():
    seen = []
    run(lambda _, tx: tx.load([paid(Payment, CARD)], lambda batch, _: seen.extend(batch)), interruptions=0)
    assert seen[-1].payment == CARD
