"""No row is lost in silence to ``title_rows`` or ``footer_rows``, or to the advice to state them."""

from dataclasses import dataclass
from decimal import Decimal

import pytest

from claim_check import FileFormat, InvalidPayload
from claim_check.testing import run
from tests.support.rows import error_of, read


@dataclass
class Order:
    id: str
    amount: Decimal


ORDERS = "id,amount\no-1,14.00\no-2,30.00\n"
JSON_ORDERS = '{"id": "o-1", "amount": 14}\n{"id": "o-2", "amount": 30}\n'
FOOTER = FileFormat(decimal=".", footer_rows=1)
REPLACED_HEADER = FileFormat(decimal=".", title_rows=2, columns=["id", "amount"])


@pytest.mark.parametrize("model", [Order, None])
@pytest.mark.parametrize(
    "content, file_format, line",
    [
        (ORDERS + "o-3,8.50\n", FOOTER, 4),
        (ORDERS + "o-3,8.50\nEnd\n", FileFormat(decimal=".", footer_rows=2), 4),
        (JSON_ORDERS, FOOTER, 2),
        (JSON_ORDERS, FileFormat(title_rows=1), 1),
        (ORDERS, REPLACED_HEADER, 2),
        (ORDERS.replace("14", "$14"), REPLACED_HEADER, 2),
        (ORDERS + "o-3,$8.50\n", FOOTER, 4),
        (ORDERS + "o-3,44.00\n", FOOTER, 4),
    ],
    ids=[
        "no footer",
        "shorter footer",
        "JSON without footer",
        "JSON without title",
        "no units",
        "bad first row",
        "bad last row",
        "sum by chance",
    ],
)
def test_a_data_row_skipped_as_a_title_or_footer_logs_a_warning(caplog, content, file_format, line, model):
    read(content, model, format=file_format)
    (warning,) = caplog.messages
    assert f"skipped line {line} " in warning


@pytest.mark.parametrize("model", [Order, None])
@pytest.mark.parametrize(
    "content, file_format",
    [
        (ORDERS + "Total,99.00\n", FOOTER),
        (ORDERS + "Acme Total:,99.00\n", FOOTER),
        (ORDERS + "o-3,2\n" * 3 + "All orders,50.00\n", FOOTER),
        (ORDERS + "Exported today,\n", FOOTER),
        (ORDERS + "End of file\n", FOOTER),
        (JSON_ORDERS + '{"count": 2}\n', FOOTER),
        ("id,amount\ntext,EUR\no-1,14.00\n", REPLACED_HEADER),
        ('"Orders\n' + ORDERS, FileFormat(decimal=".", title_rows=1)),
    ],
    ids=["total", "group total", "sum", "padded note", "note", "JSON trailer", "units", "open quote"],
)
def test_a_real_title_or_footer_logs_no_warning(caplog, content, file_format, model):
    assert read(content, model, format=file_format)
    assert caplog.messages == []


def test_a_skipped_line_that_the_model_rejects_logs_no_warning(caplog):
    read(ORDERS + "Checked by,Accounts\n", Order, format=FOOTER)
    assert caplog.messages == []


@pytest.mark.parametrize(
    "content",
    [
        "id,amount\no-1,$14.00\no-2,30.00\n",
        "id,amount\nann,14 EUR\nbo,30.00\n",
        "id,amount\no-1,free\no-2,30.00\n",
        "id,amount\nann,free\nann,30.00\n",
        ORDERS + "last,$8.50\n",
        ORDERS + "o-3",
        "id,amount\nann,free\n",
    ],
    ids=["currency", "unit", "like the next ID", "same text", "last row", "cut short", "only row"],
)
def test_the_error_does_not_suggest_skipping_a_line_that_looks_like_data(content):
    error = error_of(content, Order, max_rejects=0)
    assert ("title_rows" in error, "footer_rows" in error) == (False, False)


@pytest.mark.parametrize(
    "content, advice",
    [("id,amount\ntext,m2\no-1,14\n", "title_rows=2"), (ORDERS + "As of 2026-01-31", "footer_rows=1")],
)
def test_error_suggests_skipping_a_subheader_or_footer_line_that_contains_digits(content, advice):
    assert advice in error_of(content, Order, max_rejects=0)


def test_an_error_during_a_load_is_annotated_with_the_item_number_and_line_number():
    def save(orders, _):
        if any(order.id == "o-2" for order in orders):
            raise InvalidPayload("unknown order")

    result = run(lambda message, tx: tx.load(message.rows(Order), save), ORDERS.encode())
    assert result.error.__notes__ == ["item 2 (line 3)"]


@pytest.mark.parametrize(
    "first, second",
    [
        ("$14.00", "$30.00"),
        ('"-$1,400.00"', "$8"),
        ("03/04/26", "04/04/26"),
        ("3-Mar-26", "14-Apr-26"),
        ("14 kg", "2.5 kg"),
        ("12%", "7.5%"),
        ("14:05", "9:30"),
        ("INV-001", "INV-002"),
        ("A17", "A18"),
    ],
)
def test_a_data_row_is_not_used_as_the_header(first, second):
    content = f"a,{first}\nb,{second}\n"
    error = error_of(content)
    assert "line 1 looks like a row of data" in error
    assert "FileFormat(title_rows=0)" in error
    assert first not in error
    assert len(read(content, format=FileFormat(title_rows=0))) == 1
    assert len(read(content, format=FileFormat(columns=["id", "value"]))) == 2


@pytest.mark.parametrize(
    "content",
    [
        "region,2023,2024\nnorth,14,30\n",
        "item,Q1,Q2\nbolt,14,30\n",
        "name,25%,50%\nage,14,30\n",
        "name,mean,25%\nmargin,9%,4%\n",
        "name,Address 2\nAda,Flat 4\n",
        "name,0-17,18-64\nnorth,14,30\n",
    ],
)
def test_a_header_with_digits_logs_no_warning(caplog, content):
    assert len(read(content)) == 1
    assert caplog.messages == []


@pytest.mark.parametrize("note", ["A note{} with a comma", "Amount"])
@pytest.mark.parametrize("separator", ",;\t")
def test_the_error_for_a_long_title_that_may_be_a_table_suggests_the_lines_to_skip(note, separator):
    content = f"{note.format(separator)}\n" * 25 + ORDERS.replace(",", separator)
    assert "FileFormat(title_rows=25)" in error_of(content, Order)
    assert len(read(content, Order, format=FileFormat(title_rows=25))) == 2


def test_the_error_suggests_the_title_rows_option_when_5000_lines_precede_the_header():
    assert "title_rows" in error_of("A note\n" * 5000 + ORDERS, Order)


def test_reading_dicts_from_a_file_with_a_long_preamble_suggests_setting_title_rows():
    content = "".join(f"Note {number} about this export\n" for number in range(25)) + ORDERS
    assert "FileFormat(title_rows=25)" in error_of(content, None, max_rejects=0)
    assert len(read(content, format=FileFormat(title_rows=25))) == 2


def test_a_late_row_with_a_comma_is_not_mistaken_for_the_header_of_a_one_column_csv():
    assert "title_rows" not in error_of("name\n" + "Ada\n" * 25 + "Doe, Jo\nRoe, Al\n", None, max_rejects=0)


def test_a_single_line_is_a_header_unless_it_looks_like_data():
    assert read("item,Q1,Price ($/100 g)\n") == []
    assert "looks like a row of data" in error_of("a,$14.00\n")
    assert "looks like a row of data" in error_of("a,12%\n")
