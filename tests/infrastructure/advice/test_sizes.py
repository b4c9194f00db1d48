"""An error about memory or storage names only the settings that can cure it."""

import pytest
from aws_cdk import CfnParameter, Duration, Size
from aws_cdk.assertions import Template

from claim_check_cdk import InvalidSettingsError
from tests.support.fargate import add_worker, make_service
from tests.support.templates import imported_vpc, make_stack, only, pipeline, warnings_of, without_function

pytestmark = pytest.mark.slow

SMALLER = {
    "concurrent_records": 1,
    "ephemeral_storage": Size.gibibytes(1),
    "expansion_factor": 1,
    "max_payload": Size.mebibytes(1),
    "memory_size_mib": 512,
    "payload_access": "stream",
}
PAYLOAD_SETTINGS = {"concurrent_records", "expansion_factor", "max_payload", "payload_access"}
EXPANDING = {"max_payload": Size.mebibytes(20), "expansion_factor": 10}


def function(**options):
    pipeline(make_stack(bare=True), **{"batch_size": 10} | options)


def worker(**options):
    stack = make_stack(bare=True)
    service = make_service(stack, vpc=imported_vpc(stack), memory_limit_mib=512, ephemeral_storage_gib=30)
    add_worker(without_function(stack, **options), service)
    return stack


@pytest.mark.parametrize(
    "build, options, advised",
    [
        (function, {"memory_size_mib": 128, "batch_size": 1}, set()),
        (function, {"memory_size_mib": 128, "payload_access": "none"}, set()),
        (function, {"memory_size_mib": 200}, {"concurrent_records"}),
        (function, {"memory_size_mib": 200, "payload_access": "file"}, {"concurrent_records"}),
        (function, {"memory_size_mib": 512, "payload_access": "memory", **EXPANDING}, PAYLOAD_SETTINGS),
        (function, {"ephemeral_storage": Size.mebibytes(512), "payload_access": "file", **EXPANDING}, PAYLOAD_SETTINGS),
        (function, {"ephemeral_storage": Size.mebibytes(256)}, set()),
        (worker, {"memory_size_mib": 1024}, {"memory_size_mib"}),
        (worker, {"ephemeral_storage": Size.gibibytes(50)}, {"ephemeral_storage"}),
    ],
)
def test_each_advised_way_to_need_less_ends_the_error(build, options, advised):
    with pytest.raises(InvalidSettingsError) as caught:
        build(**options)
    (mistake,) = caught.value.mistakes

    assert {name for name in SMALLER if name in mistake.fix} == advised
    for name in advised:
        build(**options | {name: SMALLER[name]})


def test_a_worker_whose_share_of_the_storage_is_too_small_is_told_to_raise_that_share():
    largest = Size.gibibytes(20)
    (warning,) = warnings_of(worker(max_payload=largest, ephemeral_storage=Size.gibibytes(1)), "worker-storage")
    assert "Fix: raise the pipeline's ephemeral_storage to max_payload" in warning

    assert warnings_of(worker(max_payload=largest, ephemeral_storage=largest), "worker-storage") == []


def test_concurrent_records_can_exceed_ten_if_the_batch_size_is_a_parameter():
    stack = make_stack(bare=True)
    batch_size = CfnParameter(stack, "BatchSize", type="Number").value_as_number
    pipeline(stack, batch_size=batch_size, max_batching_window=Duration.seconds(5), concurrent_records=20)
    variables = only(Template.from_stack(stack), "AWS::Lambda::Function")["Environment"]["Variables"]
    assert variables["CLAIM_CHECK_CONCURRENCY"] == "20"
