"""An unsafe guess is an error that shows the format to state, and any other guess logs that format."""

import ast
import gzip
import re
from dataclasses import dataclass, make_dataclass, replace
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Annotated, Any

import pydantic
import pytest

from claim_check import FileFormat
from claim_check.rows import csv_records
from claim_check.spec.limits import MAX_ROW_CHARACTERS
from claim_check.testing import run
from tests.support.rows import SECRET, error_of, read, read_with_rejects


def formats_in(text):
    """The formats that an error or a warning spells out."""
    calls = re.findall(r"format=(FileFormat\((?:[^()']|'[^']*')*\))", text)
    keywords = [ast.parse(call, mode="eval").body.keywords for call in calls if "..." not in call]
    return [FileFormat(**{keyword.arg: ast.literal_eval(keyword.value) for keyword in call}) for call in keywords]


def model_of(kind, *default):
    return make_dataclass("Row", [("id", str), ("value", kind, *default)])


def column(*cells):
    return "id;value\n" + "".join(f"a;{cell}\n" for cell in cells)


MARCH_4 = date(2026, 3, 4)
REFUSED = {
    "one day": (column("03/04/2026"), date, 1, [MARCH_4]),
    "one typo": (column(*["03/04/2026"] * 21, "13/04/2026"), date, 1, [MARCH_4] * 21),
    "two sources": (
        column("03-04-2026", "03-14-2026", "03-14-2026", "15-03-2026"),
        date,
        1,
        [MARCH_4, *[date(2026, 3, 14)] * 2],
    ),
    "US dots": (column("03.04.2026", "03.16.2026"), date, 0, [MARCH_4, date(2026, 3, 16)]),
    "short year": (column("3/4/26"), date, 1, [MARCH_4]),
    "month name": (column("04-MAR-26"), date, 0, [MARCH_4]),
    "three decimals": (column("1.250"), Decimal, 0, [Decimal("1.25")]),
    "one price": (column(*["1,250"] * 21, "2,5"), Decimal, 1, [*[Decimal("1.25")] * 21, Decimal("2.5")]),
    "null": (column("\\N"), int | None, 0, [None]),
    "carets": ("id^value\na^1\n", int, 0, [1]),
    "colons": ("id:value\na:1\n", int, 0, [1]),
    "unit in the name": ("id,Value (%)\na,1\n", int, 0, [1]),
    "punctuation": ("ID #,Value [kg]\na,1\n", int, 0, [1]),
    "backslash": ('id,value\na,"50\\""\n', str, 0, ['50"']),
    "literal quote": ('id\tvalue\na\t"Blue" mug\n', str, 1, ['"Blue" mug']),
    "footer": ("id,value\na,1\n\nExported today\nby Ann\n", int, 0, [1]),
    "padded footer": ("id,value\na,1\nb,2\nExported today,\n", int, 0, [1, 2]),
    "total": ("id,value\na,1\nb,2\nTotal,3\n", int, 0, [1, 2]),
    "a supplier named Total": ("id,value\na,1\nb,2\nTotal,80\n", int, 1, [1, 2, 80]),
    "comments in JSON Lines": ('// a\n// b\n{"id": "a", "value": 1}\n', int, 0, [1]),
}
"""A file, the type of its values, which of the formats in the error is right, and the values."""


@pytest.mark.parametrize("name", REFUSED)
def test_a_rejected_file_can_be_read_with_the_format_that_the_error_suggests(name):
    content, kind, choice, expected = REFUSED[name]
    stated = formats_in(error_of(content, model_of(kind), max_rejects=0))[choice]
    rows, _ = read_with_rejects(content, model_of(kind), format=stated)
    assert [row.value for row in rows] == expected


@pytest.mark.parametrize(
    "content, choice, rows",
    [
        ("Customers,March\n\nname,city\nAnn,Rome\n", 1, [{"name": "Ann", "city": "Rome"}]),
        ("Report,Sales\nOwner,Bo\nid,city,age\na,Rome,7\n", 0, [{"id": "a", "city": "Rome", "age": "7"}]),
        ("id~city\na~Rome\n", 0, [{"id": "a", "city": "Rome"}]),
        ("x^n\ny^2\n", 1, [{"x^n": "y^2"}]),
    ],
)
def test_the_error_for_an_ambiguous_csv_layout_suggests_a_working_file_format(content, choice, rows):
    assert read(content, format=formats_in(error_of(content))[choice]) == rows


@pytest.mark.parametrize(
    "title, label, model", [("Orders,7", "Orders", model_of(int)), ("# exported, March", "#", None)]
)
def test_the_advice_for_a_title_that_could_be_a_row_includes_its_label(title, label, model):
    table = "id,value\na,1\n" if model else "name,city\nAnn,Rome\n"
    error = error_of(f"{title}\n{table}", model)
    assert "title_label" in error
    assert read(f"{title}\n{table}", model, format=replace(formats_in(error)[-1], title_label=label)) == read(
        table, model
    )


def test_a_second_header_line_can_be_skipped_by_setting_title_rows_and_columns():
    content = "id,value\n,kg\na,1\n"
    assert "FileFormat(title_rows=2, columns=[...])" in error_of(content, model_of(int), max_rejects=0)
    assert read(content, model_of(int), format=FileFormat(title_rows=2, columns=["id", "value"]))[0].value == 1


def test_extra_cells_in_later_csv_rows_are_reported_as_a_cell_count_error():
    assert "line 3 has 3 cells, but line 1 has 2" in error_of("id,city\na,Rome\nb,Oslo,north\nc,Bern,41\nd,Riga,17\n")


@pytest.mark.parametrize(
    "content",
    ["name,city\n\nAnn,Rome\n\nBo,Oslo\n", "<NAME>,<CITY>\nAnn,Rome\nBo,Oslo\n", "#,city\nAnn,Rome\nBo,Oslo\n"],
)
def test_a_header_that_resembles_a_title_or_xml_is_still_the_header(content):
    assert [list(row.values()) for row in read(content)] == [["Ann", "Rome"], ["Bo", "Oslo"]]


@pytest.mark.parametrize(
    "content", [f"<Error><Code>{SECRET}</Code></Error>", '<Error id="1">\n  <Code>1</Code>\n</Error>']
)
def test_an_html_or_xml_error_page_is_rejected(content):
    assert "is an HTML or XML page" in error_of(content)


@pytest.mark.parametrize("ambiguous, proofs", [(20, 1), (21, 2), (380, 19), (381, 20), (2000, 20)])
def test_day_month_order_is_inferred_only_if_enough_dates_are_unambiguous(ambiguous, proofs):
    cells = ["03/04/2026"] * ambiguous + ["03/14/2026"] * proofs
    assert read(column(*cells), model_of(date))[0].value == MARCH_4
    assert "is ambiguous" in error_of(column(*cells[:-1]), model_of(date))


@pytest.mark.parametrize("clear, stray", [("03/14/2026", "14/03/2026"), ("14.03.2026", "03.14.2026")])
def test_only_one_row_is_rejected_when_a_single_date_has_day_and_month_swapped(clear, stray):
    ambiguous = clear.replace("14", "04")
    rows, rejects = read_with_rejects(column(stray, ambiguous, *[clear] * 10), model_of(date))
    assert (rows[0].value, len(rows), [reject.line for reject in rejects]) == (MARCH_4, 11, [2])


@pytest.mark.parametrize(
    "content, kind, stated",
    [
        (column("03/04/2026", "03/14/2026"), date, FileFormat(date_format="%m/%d/%Y")),
        (column("04.03.2026"), date, FileFormat(date_format="%d.%m.%Y")),
        ("Sales\n\n" + column("1,250", "2,5"), Decimal, FileFormat(title_rows=2, decimal=",")),
        ('{"id": "a", "value": "1.250"}', Decimal, FileFormat(decimal=".")),
        (column("1", "2") + "Total;3\n", int, FileFormat(footer_rows=1)),
    ],
)
def test_guessing_a_file_format_logs_one_warning_that_shows_the_format_to_specify(content, kind, stated, caplog):
    model = model_of(kind)
    guessed, _ = read_with_rejects(content, model)
    assert read(content, model, format=stated) == guessed
    [warning] = caplog.records
    assert (warning.levelname, formats_in(warning.getMessage())) == ("WARNING", [stated])


def test_guessed_format_warning_includes_the_message_id_and_the_options_already_set(caplog):
    stated = FileFormat(nulls=["-"])
    run(lambda message, _: message.rows(model_of(date), format=stated), column("04.03.2026").encode(), message_id="m-1")
    [warning] = [record for record in caplog.records if record.levelname == "WARNING"]
    assert (warning.messageId, formats_in(warning.getMessage())) == (
        "m-1",
        [FileFormat(date_format="%d.%m.%Y", nulls=["-"])],
    )


def test_unambiguous_cells_log_no_warning(caplog):
    assert len(read(column("2026-03-04", "14/03/2026", "14.03.2026"), model_of(date))) == 3
    assert not caplog.records


def without_null(cell):
    return None if cell == "NULL" else cell


class WithModelValidator(pydantic.BaseModel):
    """Gets all cells before pydantic parses them."""

    value: Decimal

    @pydantic.model_validator(mode="before")
    @classmethod
    def unchanged(cls, cells):
        return cells


def pydantic_model_of(kind):
    return pydantic.create_model("Row", value=(kind, ...))


@pytest.mark.parametrize(
    "model",
    [
        pydantic_model_of(Annotated[Decimal | None, pydantic.BeforeValidator(without_null)]),
        pydantic_model_of(int | float),
        WithModelValidator,
    ],
    ids=["field validator", "union", "model validator"],
)
def test_an_ambiguous_number_fails_the_file_even_if_pydantic_could_parse_it(model):
    content = column("1.250", "980")
    assert "column 'value' is ambiguous" in error_of(content, model)
    assert [row.value for row in read(content, model, format=FileFormat(decimal="."))] == [Decimal("1.25"), 980]
    rows, rejects = read_with_rejects(content + "a;2.5\n", model, format=FileFormat(decimal=","))
    assert ([row.value for row in rows], [reject.line for reject in rejects]) == ([1250, 980], [4])
    assert read(content + "a;2.5\n" * 2, model)[0].value == Decimal("1.25")


@pytest.mark.parametrize(
    "parse, cells, expected",
    [
        (lambda cell: cell.replace(".", "").replace(",", "."), ["1.250", "2,500"], [1250, 2.5]),
        (lambda cell: cell.replace(",", "."), ["1.5", "2,5"], [1.5, 2.5]),
    ],
)
def test_numbers_parsed_by_a_custom_validator_need_no_decimal_separator_setting(parse, cells, expected):
    model = pydantic_model_of(Annotated[float, pydantic.BeforeValidator(parse)])
    assert [row.value for row in read(column(*cells), model)] == expected


def test_date_format_applies_to_a_field_with_a_before_validator():
    model = pydantic_model_of(Annotated[date | None, pydantic.BeforeValidator(without_null)])
    rows = read(column("3/4/26", "NULL"), model, format=FileFormat(date_format="%m/%d/%y"))
    assert [row.value for row in rows] == [MARCH_4, None]


def test_the_decimal_separator_is_chosen_so_that_an_integer_column_has_whole_numbers():
    assert [row.value for row in read('id,value\na,"1,250"\nb,"2,000"\n', model_of(int))] == [1250, 2000]
    rows, rejects = read_with_rejects(column("1,250", "2,0"), model_of(int))
    assert ([row.value for row in rows], [reject.line for reject in rejects]) == ([2], [2])
    assert "is ambiguous" in error_of(column("1.250", "2.375", "0.125"), model_of(int))


def test_an_integer_is_rejected_when_scientific_notation_has_dropped_some_digits():
    rows, rejects = read_with_rejects(column("4.00638E+12", "1e+05", "4.006381333931E+12"), model_of(int))
    assert [row.value for row in rows] == [100_000, 4006381333931]
    assert rejects == [(2, "column 'value' is not a whole number: its exponent stands for missing digits")]


def test_an_integer_of_up_to_11_digits_can_have_a_lowercase_exponent():
    rows, rejects = read_with_rejects(column("1e+08", "-2.5e+10", "9.9e+10", "1e+11"), model_of(int))
    assert [row.value for row in rows] == [100_000_000, -25_000_000_000, 99_000_000_000]
    assert [reject.line for reject in rejects] == [5]


@pytest.mark.parametrize("file_format", [None, FileFormat(decimal=".")])
def test_an_integer_shortened_by_a_narrow_spreadsheet_column_is_rejected(file_format):
    content = column("9.11E+08", "-1E+10", "9.11000001E+08", "9.11E8", "1E+05")
    rows, rejects = read_with_rejects(content, model_of(int), format=file_format)
    assert [row.value for row in rows] == [911_000_001, 911_000_000, 100_000]
    assert [reject.line for reject in rejects if "missing digits" in reject.reason] == [2, 3]


@pytest.mark.parametrize("others", [0, 500], ids=["row by row", "in runs"])
@pytest.mark.parametrize("model", [model_of(str), pydantic_model_of(str | None)], ids=["dataclass", "pydantic"])
def test_a_barcode_that_a_spreadsheet_shortened_is_rejected_as_a_string_too(model, others):
    whole = ["0400638133393"] * others + ["4.006381333931E+12", "1E+05", "4e12", "TYPE+12", "about 4.1E+12"]
    rows, rejects = read_with_rejects(column(*whole, "4.00638E+12", "4,00638E+12", "9.11E+08"), model)
    assert [row.value for row in rows] == whole
    reason = "column 'value' looks like a long number that a spreadsheet has shortened"
    assert rejects == [(len(whole) + line, reason) for line in (2, 3, 4)]


def test_text_with_an_exponent_is_kept_in_a_field_of_any_type_and_in_json():
    assert "declare the field as Any" in error_of(column("1.5E+12"), model_of(str), max_rejects=0)
    assert read(column("1.5E+12"), model_of(Any))[0].value == "1.5E+12"
    assert read('{"id": "a", "value": "1.5E+12"}', model_of(str))[0].value == "1.5E+12"


def test_pydantic_reads_a_timestamp_only_from_a_json_number():
    model = pydantic_model_of(datetime)
    assert read('{"value": 86400}', model)[0].value == datetime(1970, 1, 2, tzinfo=UTC)
    assert "is not a date" in error_of(column("86400"), model, max_rejects=0)


@pytest.mark.parametrize("content", ["id,Value (%)\na,15\n", '{"id": "a", "Value (%)": 15}'])
def test_reading_fails_when_a_column_name_almost_matches_an_optional_model_field(content):
    model = model_of(int, 0)
    [stated] = formats_in(error_of(content, model))
    assert read(content, model, format=stated)[0].value == 15
    assert read(content, model, format=FileFormat(columns={"Value (%)": None}))[0].value == 0


def test_json_lines_with_no_matching_key_fail_even_if_all_fields_have_defaults():
    @dataclass
    class Stock:
        sku: str = ""

    assert "no line has any of the keys sku" in error_of(f'{{"{SECRET}": {{"sku": "a"}}}}', Stock)
    assert read('{"other": 1}\n{"sku": "a"}', Stock) == [Stock(), Stock("a")]


@pytest.mark.parametrize("content", ["_id,id,x,value,x\n7,a,,1,y\n", '{"_id": "7", "id": "a", "value": 1}'])
def test_a_field_is_read_from_the_column_with_its_exact_name_instead_of_a_similar_name(content):
    assert [(row.id, row.value) for row in read(content, model_of(int))] == [("a", 1)]


def test_the_error_for_a_missing_column_lists_the_unused_columns():
    model = make_dataclass("Row", [("id", str), ("city", str), ("value", int)])
    assert "lacks the columns value, and has the unused 'Amount'" in error_of("id,city,Amount\na,b,1\n", model)


@pytest.mark.parametrize("count", [1, MAX_ROW_CHARACTERS // 8])
def test_a_json_array_of_any_length_is_recognized(count):
    assert "is a JSON array, not JSON Lines" in error_of("[" + '{"a": 1},' * count + "{}]")


def test_empty_lines_are_counted_but_not_parsed(monkeypatch):
    parsed = []
    lines_of = csv_records.lines_of
    monkeypatch.setattr(csv_records, "lines_of", lambda block: parsed.append(len(block)) or lines_of(block))
    empty = 10_000_000
    rows, rejects = read_with_rejects(gzip.compress(b"a,b\n" + b"\n" * empty + b"1,2\n3\n"))
    assert (rows, [reject.line for reject in rejects]) == ([{"a": "1", "b": "2"}], [empty + 3])
    assert sum(parsed) < empty / 20


def test_empty_lines_in_a_quoted_cell_are_kept():
    cell = "x" + "\n" * 200_000 + "y"
    assert read(f'a,b\n1,"{cell}"\n2,z\n') == [{"a": "1", "b": cell}, {"a": "2", "b": "z"}]


def test_no_format_is_advised_for_columns_that_were_guessed_differently(caplog):
    content = "id,value\n04/03/2026,03/04/2026\n13/03/2026,03/13/2026\n"
    first, _ = read(content, make_dataclass("Row", [("id", date), ("value", date)]))
    assert first.id == first.value == MARCH_4
    assert formats_in(caplog.text) == []
    assert "as str" in caplog.text
    read(content, model_of(date))
    [advised] = formats_in(caplog.text)
    assert vars(read(content, model_of(date), format=advised)[0]) == {"id": "04/03/2026", "value": MARCH_4}
