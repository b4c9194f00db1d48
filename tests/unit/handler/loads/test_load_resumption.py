"""When a partial load can continue: with another file, and with the rows of `rows()`."""

import csv
from collections import Counter, namedtuple
from dataclasses import dataclass
from datetime import date
from decimal import Decimal

import pytest

from claim_check import FileFormat
from claim_check.handler.loads.items import carries_data
from claim_check.testing import run
from tests.support.drop_world import LOCATIONS, notification
from tests.support.harness import Fakes
from tests.support.replacements import BROKEN, CORRECTED, ROWS, Negative, ReplacementWorld, Row, csv_file, save

# --- Another file -----------------------------------------------------------------------------------------------------
# A partial load continues with other bytes only if its committed items evidently mean the same.


Point = namedtuple("Point", "x y")  # noqa: PYI024 - as pandas and database drivers create them
RECORDS = [{"a": 1}, Row(1, 1), Point(1, 2), ["a", "1"], [], ("ann", [Row(1, 1)]), (1, {"a": 1}), ("a", [Decimal(1)])]
REFERENCES = [0, "ann", b"key", range(3), (0, 100), ("ann", "2026"), [0, 1], ("ann", [0, 1]), ("ann", []), [("a", "b")]]


@pytest.mark.parametrize("item", RECORDS + REFERENCES, ids=repr)
def test_records_are_recognized_as_data_while_ids_and_offsets_are_not(item):
    assert carries_data(item) == any(item is record for record in RECORDS)


def by_offset(message, tx, save=save):
    rows = list(message.rows(Row))
    tx.load(range(len(rows)), lambda offsets, tx: save([rows[offset] for offset in offsets], tx))


def by_key(message, tx, save=save):
    rows = {row.id: row for row in message.rows(Row)}
    tx.load(rows, lambda keys, tx: save([rows[key] for key in keys], tx))


def forgiving(rows, tx):
    save([Row(row.id, abs(row.amount)) for row in rows], tx)


@pytest.mark.parametrize("is_dropped", [False, True], ids=["published", "dropped"])
@pytest.mark.parametrize("handler", [by_offset, by_key])
def test_a_load_resumes_only_with_the_same_file_when_its_items_are_just_row_numbers_or_ids(
    tmp_path, handler, is_dropped
):
    world = ReplacementWorld(tmp_path, handler, load_from=LOCATIONS)
    if is_dropped:
        world.send_body(notification(world.drop("acme/orders.csv", BROKEN)))
        world.work()
    else:
        world.fail()
    error = world.replace(csv_file(row2=7)).error
    assert error.startswith("InvalidPayload: the file has changed")
    assert error.endswith("the exact file that these items came from")
    assert world.written() == dict.fromkeys(range(1, 6), 1)

    world.handler = lambda message, tx: handler(message, tx, forgiving)
    assert world.replace(BROKEN).outcome == "completed"
    assert world.written() == dict.fromkeys(range(1, 10), 1)


def test_a_load_over_bare_ids_cannot_resume_with_a_replacement_file(tmp_path):
    def two_loads(message, tx):
        by_key(message, tx, forgiving)
        tx.load(message.rows(Row), save)

    world = ReplacementWorld(tmp_path, two_loads)
    world.fail()
    assert "offsets or keys" in world.replace(CORRECTED).error


@pytest.mark.parametrize(
    "items",
    [lambda message: message.open(), lambda message: message.open_text(), lambda m: csv.reader(m.open_text())],
    ids=["binary lines", "lines", "cells"],
)
def test_loading_raw_lines_or_csv_rows_can_resume_with_a_corrected_file(tmp_path, items):
    def reject_negative(batch, _tx):
        if "-" in str(batch):
            raise Negative

    world = ReplacementWorld(tmp_path, lambda message, tx: tx.load(items(message), reject_negative))
    assert world.row(world.fail()).position.items == 6
    assert world.replace(CORRECTED).outcome == "completed"


@dataclass
class Sale:
    """Its day and its amount can be ambiguous."""

    day: date
    amount: Decimal


def load_sales(message, tx, model=Sale):
    def save_sales(sales, tx):
        for sale in sales:
            if str(sale.amount) == "-1":
                raise Negative
            tx.put(ROWS, {"id": f"{sale.day} {sale.amount}"})

    tx.load(message.rows(model), save_sales, 1)


def sales(*lines):
    return "\n".join(["day;amount", *lines]).encode()


@pytest.mark.parametrize(
    "first,bad,other,same",
    [
        ("01/02/2026;1", "13/01/2026;-1", ["01/13/2026;1"], ["13/01/2026;1"]),
        ("2026-01-02;1.250", "2026-01-03;-1\n2026-01-03;2,5", ["2026-01-03;2.5"] * 2, ["2026-01-03;2,5"]),
    ],
    ids=["dates", "numbers"],
)
def test_a_corrected_file_is_rejected_if_it_changes_how_already_loaded_dates_or_numbers_are_parsed(
    tmp_path, first, bad, other, same
):
    world = ReplacementWorld(tmp_path, load_sales)
    world.fail(sales(first, bad))
    committed = world.written()
    assert "would be read differently" in world.replace(sales(first, *other)).error
    assert world.written() == committed
    assert world.replace(sales(first, *same)).outcome == "completed"


def test_the_date_format_may_change_if_committed_cells_parse_the_same(tmp_path):
    world = ReplacementWorld(tmp_path, load_sales)
    world.fail(sales("02/02/2026;1", "13/01/2026;-1", "01/03/2026;1"))
    assert world.replace(sales("02/02/2026;1", "01/13/2026;1", "01/03/2026;1")).outcome == "completed"
    assert world.written() == Counter(["2026-02-02 1", "2026-01-13 1", "2026-01-03 1"])


def test_the_row_model_may_change_if_the_file_is_unchanged(tmp_path):
    @dataclass
    class Text:
        day: str
        amount: float

    content = sales("01/02/2026;1", "13/01/2026;-1")
    world = ReplacementWorld(tmp_path, load_sales)
    world.fail(content)
    world.handler = lambda message, tx: load_sales(message, tx, Text)
    assert world.replace(content).outcome == "completed"


# --- Rows -------------------------------------------------------------------------------------------------------------
# A load of `rows()` continues only with the same resolutions, and stops at once at a row that cannot be stored.


@dataclass
class NotedSale:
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
    return lambda message, tx: tx.load(message.rows(NotedSale, max_rejects=1, format=file_format), save, 1)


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
    result = run(lambda message, tx: tx.load(message.rows(NotedSale), save, size), "\n".join(lines).encode())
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
