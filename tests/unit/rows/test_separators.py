"""A guessed separator never contradicts the stated columns or decimal mark, and a wrong stated one is named."""

import re
from dataclasses import dataclass, replace
from decimal import Decimal

import pytest

from claim_check import FileFormat
from tests.support.rows import error_of, read, read_with_rejects


@dataclass
class Reading:
    """A row that is valid even if it's split at its decimal comma."""

    meter: str
    kwh: Decimal


COLUMNS = FileFormat(columns=["meter", "kwh"])
DECIMAL_COMMA = replace(COLUMNS, decimal=",")
READINGS = [Reading("m-1", Decimal("12.5")), Reading("m-2", Decimal("7.25"))]


def separators_in(text):
    return [quoted.encode().decode("unicode_escape") for quoted in re.findall(r"separator='(.+?)'", text)]


@pytest.mark.parametrize("model", [Reading, None])
@pytest.mark.parametrize(
    "content, separator",
    [
        ("m-1|12,5\nm-2|7,25\n", "|"),
        ('"m-1"|12,5\n"m-2"|7,25\n', "|"),
        ("m-1^12,5\nm-2^7,25\n", "^"),
        ("m-1;12,5\n9,75\nm-2;7,25\n", ";"),
        ("9,75\nm-1\t12,5\nm-2\t7,25\n", "\t"),
    ],
)
def test_a_decimal_comma_is_not_taken_for_the_separator(content, separator, model):
    assert separators_in(error_of(content, model, format=DECIMAL_COMMA)) == [separator, ","]
    rows, _ = read_with_rejects(content, Reading, format=replace(DECIMAL_COMMA, separator=separator))
    assert rows == READINGS


@pytest.mark.parametrize("max_rejects", [0, 1, 100])
def test_a_guess_that_does_not_give_the_stated_columns_names_the_separator_that_does(max_rejects):
    statement = "01.03.2026;Bakery;-1,80;EUR\n02.03.2026;-1,20\n03.03.2026;Rent;-700,00;EUR\n"
    stated = FileFormat(columns=["day", "text", "amount", "currency"])
    [separator] = separators_in(error_of(statement, max_rejects=max_rejects, format=stated))
    rows, rejects = read_with_rejects(statement, format=replace(stated, separator=separator))
    assert ([row["amount"] for row in rows], [reject.line for reject in rejects]) == (["-1,80", "-700,00"], [2])


def test_the_error_for_a_row_of_another_width_allows_that_the_guess_is_right():
    assert "if ';' is right, correct the file or columns" in error_of("m-1;EUR;12,5\n", format=DECIMAL_COMMA)


def test_a_quoted_decimal_comma_next_to_a_comma_confirms_the_guess():
    rows = read('auth0|12,5\nauth0|13,"7,25"\n', Reading, format=DECIMAL_COMMA)
    assert rows == [Reading("auth0|12", Decimal(5)), Reading("auth0|13", Decimal("7.25"))]


@pytest.mark.parametrize("stated", [COLUMNS, replace(COLUMNS, decimal=".")])
def test_a_file_that_two_separators_fit_is_invalid_until_one_is_stated(stated):
    assert separators_in(error_of("auth0|12,5\n", Reading, format=stated)) == [",", "|"]
    assert read("auth0|12,5\n", Reading, format=replace(stated, separator=",")) == [Reading("auth0|12", Decimal(5))]


@pytest.mark.parametrize("header, stated", [('"meter"\t,"kwh"\n', None), ("", COLUMNS)])
def test_a_tab_that_only_pads_is_no_rival(header, stated):
    assert read(f'{header}"a"\t,"1"\n"b"\t,"2"\n', format=stated) == [
        {"meter": "a", "kwh": "1"},
        {"meter": "b", "kwh": "2"},
    ]


def test_a_guessed_separator_that_is_also_the_decimal_mark_logs_a_warning(caplog):
    assert read("Room 12,5\n", Reading, format=DECIMAL_COMMA) == [Reading("Room 12", Decimal(5))]
    assert separators_in(caplog.text) == [","]


@pytest.mark.parametrize(
    "content, stated",
    [
        ("m-1;12,5\nm-2;7,25\n", DECIMAL_COMMA),
        ("sep=|\nm-1|12,5\nm-2|7,25\n", DECIMAL_COMMA),
        ("m-1,12.5\nm-2,7.25\n", COLUMNS),
        ("m-1|12.5\nm-2|7.25\n", COLUMNS),
    ],
)
def test_a_clear_separator_needs_no_warning(content, stated, caplog):
    assert read(content, Reading, format=stated) == READINGS
    assert caplog.messages == []


def test_the_error_for_a_single_column_with_commas_names_a_separator_that_keeps_them():
    stated = FileFormat(columns=["kwh"], decimal=",")
    [separator] = separators_in(error_of("12,5\n7\n", max_rejects=0, format=stated))
    assert read("12,5\n7\n", format=replace(stated, separator=separator)) == [{"kwh": "12,5"}, {"kwh": "7"}]


@dataclass
class Note:
    """The row of a file with one column."""

    note: str


@pytest.mark.parametrize("model", [Note, None])
@pytest.mark.parametrize("stated", [FileFormat(), FileFormat(title_rows=0)], ids=["guessed header", "stated header"])
@pytest.mark.parametrize("notes", [["a;b", "c;d"], ["a,b", "c,d", "e"], ["a|b", "c|d"], ["a\tb", "c\td", "e|f"]])
def test_the_error_for_one_named_column_names_a_separator_that_keeps_every_row(notes, stated, model):
    content = "\n".join(["note", *notes])
    [separator] = separators_in(error_of(content, model, max_rejects=0, format=stated))
    assert read(content, Note, format=replace(stated, separator=separator)) == list(map(Note, notes))


def test_a_row_that_is_only_an_empty_quoted_cell_is_skipped():
    assert read('note\na\n""\nb\n') == [{"note": "a"}, {"note": "b"}]


@pytest.mark.parametrize("title", ["", "Readings\n\n"])
@pytest.mark.parametrize("separator", [",", "\t", "|"])
def test_a_file_saved_with_another_separator_than_the_stated_one_is_refused_for_that(title, separator):
    content = title + "meter;kwh\nm-1;12.5\nm-2;7.25\n".replace(";", separator)
    error = error_of(content, Reading, format=FileFormat(separator=";"))
    assert f"is separated by {separator!r}, but the format has separator=';'" in error
    assert read(content, Reading) == READINGS


@pytest.mark.parametrize(
    "content, cause",
    [
        ("Readings by site, meter, kwh\nmeter;kwh (net)\nm-1;1\n", "the header lacks the columns kwh"),
        ("Zaehler;Notiz\nm-1;gas, meter, kwh\nm-2;x\n", "has no header"),
    ],
)
def test_a_stated_separator_that_the_file_uses_is_not_blamed_for_a_wrong_header(content, cause):
    assert cause in error_of(content, Reading, format=FileFormat(separator=";"))
