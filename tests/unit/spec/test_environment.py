"""Settings can be written to environment variables."""

from claim_check.settings import ConsumerSettings, ForeignMessages


def test_settings_with_nested_values_survive_a_round_trip_through_variables() -> None:
    foreign = ForeignMessages(buckets=("partner/files/",), allow_unverified=True)
    required = {"consumer": "c", "bucket": "b", "queue_url": "https://sqs/0/q", "inbox_table": "t", "handler": "a:b"}
    variables = ConsumerSettings.to_environment(**required, service="s", inbox_ttl_seconds=86_400, foreign=foreign)
    assert ConsumerSettings.from_environment(variables).foreign == foreign
