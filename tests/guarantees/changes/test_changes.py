"""Each change passes the drill by its documented steps, and fails it without them.

The drill takes an app through the steps in ``docs/deploy/change-a-running-pipeline.md`` one resource at a time, with
traffic, in orders that put each resource as early and as late as it can be. After each deployment, it repeats earlier
events and files, which must not be applied again. To test another change, add it to ``cases.py``.
"""

from dataclasses import replace

import pytest

from claim_check_ops.local import EmbeddedAws
from tests.guarantees.changes.app import Version
from tests.guarantees.changes.cases import CASES
from tests.guarantees.changes.drill import DrillFailed, check_grants, check_traffic
from tests.support.effort import EVERYTHING
from tests.support.programs import needs

pytestmark = [pytest.mark.integration, needs("openssl")]

SAMPLE = {"9-to-12-partners", "wider-subscription", "isolate-tenants", "add-key", "upgrade", "one-message"}
CHOSEN = [name for name in CASES if EVERYTHING or name in SAMPLE]


@pytest.fixture(scope="module")
def aws():
    with EmbeddedAws(enforce_iam=True) as enforcing:
        yield enforcing


def drill(aws, versions, expired_before=(), catch_up_after=()):
    check_grants(versions, expired_before=expired_before, catch_up_after=catch_up_after)
    check_traffic(aws, versions, catch_up_after=catch_up_after)


@pytest.mark.parametrize("name", CHOSEN)
def test_stack_change_is_safe_under_traffic_when_deployed_in_the_documented_steps(aws, name):
    drill(aws, CASES[name].versions, CASES[name].expired_before, CASES[name].catch_up_after)


@pytest.mark.parametrize("name", [name for name in CHOSEN if len(CASES[name].steps) > 1])
def test_multi_step_stack_change_is_unsafe_under_traffic_when_deployed_in_one_step(aws, name):
    case = CASES[name]
    with pytest.raises(DrillFailed, match=case.shortcut_fails):
        drill(aws, [case.start, case.versions[-1]])


@pytest.mark.parametrize("name", [name for name, case in CASES.items() if case.expired_before])
def test_old_kms_key_is_needed_until_its_data_has_expired(name):
    case = CASES[name]
    check_grants(case.versions, expired_before=case.expired_before)
    with pytest.raises(DrillFailed, match="KMS denies kms:Decrypt on OldKey"):
        check_grants(case.versions)


def test_renaming_a_consumer_causes_duplicate_events_and_files_to_be_processed_again(aws):
    with pytest.raises(DrillFailed, match="applied 2 times: First 1/acme") as failure:
        drill(aws, [Version(partners=1), Version(partners=1, consumer_name="Renamed")])
    assert "applied 2 times: First partner-0/1.csv" in str(failure.value)


def test_the_upgrade_check_detects_a_delivery_gap_when_the_first_of_12_s3_prefixes_is_removed():
    with pytest.raises(DrillFailed, match=r"no rule may deliver .*partner-9/"):
        check_grants(CASES["remove-first-of-12-partners"].versions)


def test_a_second_consumer_misses_events_when_the_publisher_bypasses_the_topic(aws):
    subscribed = CASES["second-consumer"].versions[1]
    with pytest.raises(DrillFailed, match="never applied: Second"):
        drill(aws, [replace(subscribed, other_destination=None), subscribed])
