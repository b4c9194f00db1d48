"""A load of `rows()` continues only with the same resolutions, and stops at once at a row that cannot be stored."""

from dataclasses import dataclass
from datetime import date
from decimal import Decimal

import pytest

from claim_check import FileFormat
from claim_check.testing import run
from tests.support.harness import Fakes
from tests.support.replacements import ROWS, Negative, ReplacementWorld


@dataclass
class Sale:
    """Each of its values depends on the format."""

    day: date
    amount: Decimal
    note: str | None = None


SALES = b"day;amount;note;remark\n03/04/2026;1.250;NA;x\n03/14/2026;2,5;last;y\n"
US = {"date_format": "%m/%d/%Y", "decimal": ","}


def loading(stated, *, fails):
    def save(sales, tx):
        for sale in sales:
            if fails and sale.note == "last":
                raise Negative
            tx.put(ROWS, {"id": f"{sale.day} {sale.amount} {sale.note}"})

    file_format = None if stated is None else FileFormat(**stated)
    return lambda message, tx: tx.load(message.rows(Sale, max_rejects=1, format=file_format), save, 1)


def resumed(tmp_path, before, after):
    world = ReplacementWorld(tmp_path, loading(before, fails=True))
    world.fail(SALES)
    assert list(world.written()) == ["2026-03-04 1250 NA"]
    world.handler = loading(after, fails=False)
    return world, world.replace(SALES)


@pytest.mark.parametrize("before, after", [(None, US), (US, None), (US, US | {"nulls": ["NULL"], "separator": ";"})])
def test_a_load_resumes_if_the_new_format_parses_committed_rows_the_same(tmp_path, before, after):
    world, result = resumed(tmp_path, before, after)
    assert result.outcome == "completed"
    assert world.written() == {"2026-03-04 1250 NA": 1, "2026-03-14 2.5 last": 1}


@pytest.mark.parametrize("before", [None, US], ids=["guessed", "stated"])
@pytest.mark.parametrize(
    "change, cause",
    [
        ({"date_format": "%d/%m/%Y"}, "would now have other values"),
        ({"decimal": "."}, "would now have other values"),
        ({"nulls": ["NA"]}, "would now have other values"),
        ({"columns": {"remark": "note", "note": None}}, "that are already committed"),
    ],
    ids=["date_format", "decimal", "nulls", "columns"],
)
def test_a_load_writes_nothing_if_the_new_format_parses_committed_rows_differently(tmp_path, before, change, cause):
    world, result = resumed(tmp_path, before, US | change)
    assert cause in result.error
    assert list(world.written()) == ["2026-03-04 1250 NA"]


def test_the_hash_of_rows_loaded_with_the_default_file_format_is_the_same_as_in_release_0_4(tmp_path):
    world = ReplacementWorld(tmp_path, loading(None, fails=True))
    stored = "872579ec196c8326fb4cb40cf564bc61.021775dcfc6a2c9d.338e5fba5f4c8cc5"
    assert world.row(world.fail(SALES)).position.digest == stored


@pytest.mark.parametrize("content", [b"id,n\na,1\n,2\nb,3\n", b'{"id": "a", "n": "1"}\n\n{"id": null}\n'])
def test_a_row_with_an_empty_key_is_dead_lettered_immediately_with_its_line_number(content):
    def save(rows, tx):
        for row in rows:
            tx.put(ROWS, row)

    result = run(lambda message, tx: tx.load(message.rows(), save), content)
    assert (result.dead_lettered, result.attempts, result.rows(ROWS)) == ("InvalidPayload", 1, [{"id": "a", "n": "1"}])
    assert str(result.error).startswith("item 2 (line 3): table rows: id is a key attribute, but is ")


@pytest.mark.parametrize("wrap", [lambda rows: rows, iter], ids=["rows", "iterator"])
def test_a_deeply_nested_row_is_loaded(wrap):
    content = b'{"a":' + b"[" * 700 + b"]" * 700 + b"}\n"
    result = run(lambda message, tx: tx.load(wrap(message.rows()), lambda _, tx: tx.put(ROWS, {"id": 1})), content)
    assert (result.dead_lettered, result.rows(ROWS)) == (None, [{"id": 1}])


@pytest.mark.parametrize("size", [None, 50])
def test_a_retried_batch_receives_unmodified_rows(size):
    def save(sales, tx):
        for sale in sales:
            sale.amount *= 2
            tx.put(ROWS, {"id": sale.note, "amount": sale.amount})
        if len(sales) > 3:
            raise OverflowError

    lines = ["day,amount,note", *(f"2026-03-04,1,n{number}" for number in range(50))]
    result = run(lambda message, tx: tx.load(message.rows(Sale), save, size), "\n".join(lines).encode())
    assert [row["amount"] for row in result.rows(ROWS)] == [2] * 50


def test_a_file_that_is_invalid_for_the_second_load_is_rejected_again_after_a_redrive():
    @dataclass
    class Named:
        id: str

    @dataclass
    class Discounted:
        id: str
        discount: int = 0

    def handle(message, tx):
        for model in (Named, Discounted):
            tx.load(message.rows(model), lambda rows, batch: [batch.put(ROWS, row) for row in rows])

    world = Fakes()
    world.send(world.envelope(b"id,Discount (%)\na,5\n"))
    for _ in range(2):
        world.redrive()
        world.settle(lambda: world.consumer(handle))
        assert [code for _, code in world.dead_lettered()] == ["InvalidPayload"]
    assert world.table.items(ROWS.name) == [{"id": "a"}]
