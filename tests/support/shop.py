"""A shop in an emulator of its own, and its orders."""

import json
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from claim_check import Event
from claim_check.aws import wiring
from claim_check.aws.session import Clients
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, ProducerSettings
from claim_check_ops.local import EmbeddedAws
from tests.support.demo_code import variables_of
from tests.support.deployed import run_command
from tests.support.settling import settle
from tests.support.waiting import wait_until


@dataclass
class Shop:
    aws: EmbeddedAws
    resources: Mapping[str, str]

    @cached_property
    def _functions(self) -> set[str]:
        return {one["FunctionName"] for one in self.aws.lambda_.list_functions()["Functions"]}

    def function(self, name: str) -> str:
        """The function whose logical id begins with a name."""
        (found,) = (one for key, one in self.resources.items() if key.startswith(name) and one in self._functions)
        return found

    def variables(self, name: str) -> dict[str, str]:
        """The settings of a function, which are also enough to publish to its queue."""
        return variables_of(self.aws, self.function(name)) | ProducerSettings.to_environment(before_send_seconds=3600)

    def deploy(
        self, handler: str, *, to: str = "orders", timeout: int = 60, max_attempts: int = 1, **settings: object
    ) -> None:
        changed = ConsumerSettings.to_environment(handler=f"shop:{handler}", max_attempts=max_attempts, **settings)
        self.aws.lambda_.update_function_configuration(
            FunctionName=self.function(to),
            Timeout=timeout,
            Environment={"Variables": self.variables(to) | changed},
        )

    def publish(self, *events: Event, to: str = "orders") -> None:
        settings = ProducerSettings.from_environment(self.variables(to))
        results = wiring.producer(settings, clients=Clients(self.aws.session), runtime=Runtime()).publish_batch(events)
        assert [one for one in results if hasattr(one, "error")] == []

    def settle(self, name: str = "orders") -> None:
        """Wait until the queue of a function is empty."""
        (url,) = (value for key, value in self.variables(name).items() if key.endswith("_QUEUE_URL"))
        settle(self.aws, url)

    def mapping(self, name: str) -> str:
        """The UUID of a function's event source mapping."""
        (found,) = self.aws.lambda_.list_event_source_mappings(FunctionName=self.function(name))["EventSourceMappings"]
        return found["UUID"]

    def wait_for_failure(self, name: str) -> None:
        """Wait until a consumer has recorded a failure. Polling ``status`` would take far more requests."""
        table = ConsumerSettings.from_environment(self.variables(name)).inbox_table

        def failed() -> bool:
            return any(row.get("state") == {"S": "FAILED"} for row in self.aws.dynamodb.scan(TableName=table)["Items"])

        wait_until(failed, what=f"a failure of {name}")

    def pause(self, name: str) -> None:
        """Keep the waiting messages of a consumer from being received, and wait until none is hidden."""
        self.aws.lambda_.update_event_source_mapping(UUID=self.mapping(name), Enabled=False)
        self.wait_until_visible(name)

    def wait_until_visible(self, name: str) -> None:
        """Wait until no message of a stopped consumer is hidden. The emulator's times are rounded down."""
        url = self.variables(name)["CLAIM_CHECK_QUEUE_URL"]
        wait_until(lambda: max(self.aws.hidden_until(url).values()) + 1 <= time.time(), what="the last invocation")

    @contextmanager
    def between_attempts(self, name: str) -> Iterator[None]:
        """Pause a consumer, because on the emulator, a deployment ends running invocations."""
        self.pause(name)
        yield
        self.aws.lambda_.update_event_source_mapping(UUID=self.mapping(name), Enabled=True)

    def applied(self) -> dict[str, int]:
        return {
            one["pk"]["S"]: int(one["applied"]["N"]) for one in self.aws.dynamodb.scan(TableName="effects")["Items"]
        }

    def status(self) -> Any:
        done = run_command(self.aws, "status", "--json")
        found = json.loads(done.stdout)
        assert done.returncode == (0 if found["healthy"] else 1), found
        return found


def order(name: str, content: str = "fine", *, tenant: str = "acme", **more: Any) -> Event:
    """Build an event, whose content tells the handlers what to do."""
    return Event.json(content, event_type="OrderPlaced", tenant_id=tenant, message_id=name, **more)
