"""What the functions of a pipeline do before their first invocation."""

import json
import subprocess
import sys

import pytest

from claim_check.settings import ConsumerSettings, ProducerSettings
from tests.support.benchmark_code import Stand

pytestmark = pytest.mark.slow

HEAVY = {"boto3", "msgspec", "opentelemetry", "pydantic", "requests", "s3transfer"}
VARIABLES = ProducerSettings.to_environment(before_send_seconds=1) | ConsumerSettings.to_environment(
    consumer="documents",
    bucket="bucket",
    queue_url="https://127.0.0.1/0/queue",
    inbox_table="inbox",
    inbox_ttl_seconds=1,
    handler="claim_check_examples.documents:handle",
)
PROGRAM = """
import gc, json, sys
tried = set()
class Watch:
    find_spec = staticmethod(lambda name, *_: tried.add(name.partition(".")[0]))
sys.meta_path.insert(0, Watch)
import claim_check.handlers
import botocore.client, botocore.session
count = lambda kind: sum(issubclass(type(one), kind) for one in gc.get_objects())
packages = [name for name, module in sys.modules.items() if name.count('.') == 1 and getattr(module, '__path__', [])]
print(json.dumps([sorted(tried), packages, count(botocore.session.Session), count(botocore.client.BaseClient)]))
"""
SHARED = {"aws", "messages", "payloads", "private_apis", "serialization", "spec", "telemetry"}
OF_CONSUMER = {"consume", "dynamodb", "handler", "inbox", "sharing"}


@pytest.mark.parametrize(
    "variable, function, own_packages",
    [
        ("_HANDLER", "consumer", OF_CONSUMER),
        ("_HANDLER", "producer", {"publish"}),
        pytest.param("ORIG_HANDLER", "consumer", OF_CONSUMER, id="wrapped"),
    ],
)
def test_a_cold_start_makes_one_session_and_imports_only_the_core(variable, function, own_packages) -> None:
    names = {"_HANDLER": "wrapper.handler"} | {variable: f"claim_check.handlers.{function}"}
    environment = Stand.bare_environment() | VARIABLES | names | {"DOCUMENTS_TABLE": "documents"}
    command = [sys.executable, "-c", PROGRAM]
    done = subprocess.run(command, check=True, capture_output=True, text=True, env=environment)
    tried, packages, sessions, clients = json.loads(done.stdout)
    assert clients >= 2, "the function was wired"
    assert "botocore" in tried
    assert HEAVY.intersection(tried) == set()
    assert sessions == 1
    loaded = {name.partition(".")[2] for name in packages if name.startswith("claim_check.")}
    assert loaded == SHARED | own_packages


def test_importing_the_limits_module_does_not_load_the_rest_of_the_library() -> None:
    program = (
        "import sys, claim_check.spec.limits"
        "; print(*sorted(name for name in sys.modules if name.startswith('claim_check')))"
        "; print('Producer' in dir(claim_check), claim_check.errors.Conflict is claim_check.Conflict)"
    )
    done = subprocess.run([sys.executable, "-c", program], check=True, capture_output=True, text=True)
    assert done.stdout.splitlines() == ["claim_check claim_check.spec claim_check.spec.limits", "True True"]
