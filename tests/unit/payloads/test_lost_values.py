"""`parse` warns if a model can't read back what it wrote. Any warning that a test doesn't expect fails it."""

from dataclasses import dataclass
from typing import Annotated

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

from claim_check import Event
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
def test_an_unread_key_gets_a_warning_whose_fix_works(model, choices):
    with pytest.warns(UserWarning, match="field 'net_cents'") as warned:
        assert round_trip(model.model_construct(net_cents=150)).net_cents == 0
    [warning] = warned
    assert str(warning.message).endswith(f"validation_alias=AliasChoices{choices}")
    assert warning.filename == __file__
    fixed = invoice_with(serialization_alias=choices[1], validation_alias=AliasChoices(*choices))
    assert round_trip(fixed.model_construct(net_cents=150)).net_cents == 150


@pytest.mark.parametrize("name", ["lines", "default", "type", "config"])
@pytest.mark.parametrize("nested", [Renamed, Line])
def test_nested_fields_are_checked(name, nested):
    outer = create_model("Outer", **{name: (list[nested] | None, None)})
    with pytest.warns(UserWarning, match="netCents"):
        round_trip(outer(**{name: [nested(net_cents=150)]}))


@pytest.mark.parametrize(
    "model, content, expected",
    [
        (Renamed, '{"net_cents": 1}', 1),
        (Renamed, '{"net_cents" : 1, "netCents": 2}', 1),
        (Renamed, '{"note": "netCents", "code": "**********"}', 0),
        (invoice_with(alias="netCents"), '{"netCents": 1}', 1),
        (invoice_with({"populate_by_name": True}, validation_alias="net"), '{"net_cents": 1}', 1),
        (invoice_with(validation_alias=AliasChoices("a", AliasPath("b", 0))), '{"b": [1], "net_cents": 2}', 1),
    ],
)
def test_there_is_no_warning_if_nothing_is_lost(model, content, expected):
    assert parse(content, model).net_cents == expected


def test_only_the_first_64_kib_are_searched():
    with pytest.warns(UserWarning, match="netCents"):
        parse(" " * 65_000 + '{"netCents": 1}', Renamed)
    assert parse(" " * 65_536 + '{"netCents": 1}', Renamed).net_cents == 0


@pytest.mark.parametrize("secret_type", [SecretStr, SecretBytes, Secret[str]])
def test_a_masked_secret_gets_a_warning(secret_type):
    model = create_model("Payout", accounts=(list[secret_type], ...))
    with pytest.warns(UserWarning, match="masked.*field_serializer") as warned:
        [account] = round_trip(model(accounts=[SECRET])).accounts
    assert SECRET not in f"{account.get_secret_value()} {warned[0].message}"


def test_a_secret_arrives_if_its_field_has_the_advised_serializer():
    class Payout(BaseModel):
        account: SecretStr

        @field_serializer("account")
        def reveal(self, value):
            return value.get_secret_value()

    assert round_trip(Payout(account=SECRET)).account.get_secret_value() == SECRET
