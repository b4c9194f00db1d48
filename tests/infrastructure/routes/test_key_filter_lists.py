"""Object key filters handle an empty list, and several prefixes or suffixes where one is expected."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Template

from claim_check_cdk import ClaimCheckPipeline, InvalidSettingsError, KeyFilter, S3Ingest
from claim_check_cdk.routes.key_filters import check_not_lists
from tests.support.templates import errors_of, only, unbundled_stack

pytestmark = pytest.mark.slow

HANDLERS = {"apply_put": "claim_check.handlers:consumer", "apply_delete": "claim_check.handlers:consumer"}


def ingest(stack, *selections):
    filters = [KeyFilter(**keys) for keys in selections]
    S3Ingest(stack, "Files", filters=filters, through="eventbridge", reconcile=False, **HANDLERS)


def load_from(stack, *selections):
    pipeline = ClaimCheckPipeline(stack, "Files", alarms=False)
    bucket = s3.Bucket(stack, "Drops")
    for keys in selections:
        pipeline.load_from(bucket, tenant_id="acme", once_per="name", **keys)


def warns(**keys):
    stack = cdk.Stack()
    check_not_lists(stack, KeyFilter(**keys), one_for_each="KeyFilter")
    return any("looks like a list" in str(entry.data) for entry in stack.node.metadata)


def test_an_empty_list_of_filters_is_rejected_with_a_fix():
    with pytest.raises(InvalidSettingsError) as raised:
        ingest(unbundled_stack())
    (mistake,) = raised.value.mistakes
    assert (mistake.argument, mistake.fix) == ("filters", "leave filters out to ingest every key")


@pytest.mark.parametrize("watch", [ingest, load_from])
@pytest.mark.parametrize("argument, value", [("suffix", [".a", ".b"]), ("suffix", {".a"}), ("prefix", ("a/", "b/"))])
def test_the_error_for_a_list_says_to_use_one_call_or_filter_for_each(watch, argument, value):
    with pytest.raises(InvalidSettingsError) as raised:
        watch(unbundled_stack(), {argument: value})
    (mistake,) = raised.value.mistakes
    assert mistake.argument == argument
    assert mistake.fix.endswith(f"one call or filter for each {argument}")


def test_the_error_for_a_list_never_says_to_convert_it_to_a_string():
    with pytest.raises(InvalidSettingsError, match=r"Fix: pass a single string\."):
        ClaimCheckPipeline(unbundled_stack(), "Files", consumer_name=["orders"])


@pytest.mark.parametrize("watch, advice", [(ingest, "KeyFilter"), (load_from, "load_from() call")])
def test_a_suffix_that_looks_like_a_list_gets_an_error_whose_fix_works(watch, advice):
    stack = unbundled_stack()
    watch(stack, {"suffix": ".csv,.tsv"})
    (error,) = errors_of(stack, "key-filter")
    assert f"one {advice} for each suffix" in error

    fixed = unbundled_stack()
    watch(fixed, {"suffix": ".csv"}, {"suffix": ".tsv"})
    rule = only(Template.from_stack(fixed), "AWS::Events::Rule")
    assert rule["EventPattern"]["detail"]["object"]["key"] == [{"suffix": ".csv"}, {"suffix": ".tsv"}]
    assert not errors_of(fixed, "key-filter")


@pytest.mark.parametrize("watch", [ingest, load_from])
@pytest.mark.parametrize("prefix, count", [("s3://drops/acme/", 1), ("acme/", 0), ("s3/acme/", 0)])
def test_a_prefix_that_is_a_url_gets_an_error(watch, prefix, count):
    stack = unbundled_stack()
    watch(stack, {"prefix": prefix})
    assert [repr(prefix) in error for error in errors_of(stack, "key-filter")] == [True] * count


def test_the_usual_ways_to_write_a_list_are_recognized():
    printed = [str([".csv", ".tsv"]), str((".csv",)), str({".csv"}), '[".csv"]']
    joined = [".csv,.tsv", ".csv, .tsv", ".csv;.tsv", ".csv|.tsv", ".csv .tsv", "csv,tsv", "_a.csv,_b.csv.gz"]
    grouped = [".{csv,tsv}", ".(csv|tsv)", "[.csv, .tsv]"]
    assert [suffix for suffix in printed + joined + grouped if not warns(suffix=suffix)] == []
    assert [prefix for prefix in ("in/,out/", "in/ | out/", str(["in/"])) if not warns(prefix=prefix)] == []


def test_ordinary_names_are_not_taken_for_lists():
    suffixes = ["", ".csv", ".csv.gz", " (1).csv", "[final].csv", ", final.csv", "_1,5.csv", ".CSV;1", ".txt,v"]
    prefixes = ["", "in/", "Smith, John/", "[2026] reports/", "region=eu,day=1/", "in/a,b"]
    assert [suffix for suffix in suffixes if warns(suffix=suffix)] == []
    assert [prefix for prefix in prefixes if warns(prefix=prefix)] == []
