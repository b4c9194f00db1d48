"""The encoding from which the digest of a load is computed. Inbox rows store digests, so it can never change."""

import hashlib
import os
import subprocess
import sys
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from types import MappingProxyType
from unittest.mock import patch
from uuid import UUID

import pandas as pd
import pydantic
import pytest

from claim_check.handler.loads import items
from claim_check.handler.loads.digest import encode
from claim_check.testing.faults import Crash
from tests.support.harness import Fakes


class Color(Enum):
    RED = "red"


@dataclass
class Line:
    price: Decimal
    tags: frozenset


class Order(pydantic.BaseModel):
    lines: list[Line]
    site: pydantic.HttpUrl


ENCODINGS = [
    ("é\n", r'"\u00e9\n"'),
    ((1, 2.5, None, True, float("nan")), "[1,2.5,null,true,NaN]"),
    ({"b": 1, "a": 2}, '{"a":2,"b":1}'),
    ({"a": "1", None: ["2"]}, r'{"\"a\"":"1","null":["2"]}'),
    ({(1, 2): date(2026, 1, 2)}, '{"[1,2]":"2026-01-02"}'),
    (MappingProxyType({"a": range(2)}), '{"a":[0,1]}'),
    (
        [datetime(2026, 1, 2, tzinfo=UTC), timedelta(1), Color.RED],
        '["2026-01-02T00:00:00+00:00","1 day, 0:00:00","red"]',
    ),
    ([pd.NaT, pd.NA, pd.Timestamp("2026-01-02")], '["NaT","<NA>","2026-01-02T00:00:00"]'),
    (UUID(int=1), '"00000000-0000-0000-0000-000000000001"'),
    (b"", '"e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"'),
    (
        Order(lines=[Line(Decimal("1.50"), frozenset({2, 1}))], site="https://example.com"),
        '{"lines":[{"price":"1.50","tags":["1","2"]}],"site":"https://example.com/"}',
    ),
]


@pytest.mark.parametrize("item, text", ENCODINGS)
def test_each_kind_of_item_has_a_fixed_encoding(item, text):
    assert encode([item]).text.decode() == f"{text},"


def test_load_items_encode_to_the_same_text_however_they_are_split_into_batches():
    items = [item for item, _ in ENCODINGS]
    for cut in range(1, len(items)):
        assert encode(items[:cut]).text + encode(items[cut:]).text == encode(items).text


def test_changing_one_row_of_a_dataframe_changes_its_encoding():
    chunk = pd.DataFrame({"id": range(1000)})
    assert encode([chunk]).text == encode([chunk.copy()]).text != encode([chunk.replace(500, 0)]).text


def test_sets_have_the_same_encoding_in_each_process():
    program = (
        "from claim_check.handler.loads.digest import encode; print(encode([dict.fromkeys(s := set('abcdef'), s)]))"
    )
    printed = {
        subprocess.check_output([sys.executable, "-c", program], env=os.environ | {"PYTHONHASHSEED": seed})
        for seed in "12"
    }
    assert len(printed) == 1


def test_encoding_stops_with_an_error_at_a_self_referencing_item():
    item = []
    item.append(item)
    text, count, error = encode([1, item, 3])
    assert (text, count) == (b"1,", 1)
    assert "contains itself" in str(error)


def test_the_inbox_row_stores_load_progress_in_a_stable_format():
    world = Fakes()
    sent = world.send()
    world.faults.fail("complete", Crash(), skip=2)
    with pytest.raises(Crash):
        world.deliver(world.consumer(lambda _, tx: [tx.load(part, lambda *_: None, 2) for part in ("ab", "cde")]))
    file = hashlib.sha256(sent.envelope.payload.sha256.encode()).hexdigest()[:16]
    digest = f"8f4cf49dc7f59310bd8ba960690f8e23.e3b0c44298fc1c14.{file}"
    assert world.row(sent).fingerprint == f"{sent.envelope.fingerprint}~{digest}@2/4"


# --- Lists and iterators ----------------------------------------------------------------------------------------------
# A list is cheaper to load than an iterator, and has the same digest.


@pytest.mark.parametrize("kind", [list, tuple])
def test_a_list_or_tuple_is_encoded_in_one_call_and_gives_the_same_batch_as_an_iterator(kind):
    values = [{"a": 1}, {(1, 2): b"x"}, None, object(), "after an unsupported item"]
    expected = items.ItemSource(iter(values), float).take(9, bounded=True)
    with patch.object(items, "encode", wraps=items.encode) as encode:
        batch = items.ItemSource(kind(values), float).take(9, bounded=True)
    assert (batch, len(batch), encode.call_count) == (expected, 3, 1)
