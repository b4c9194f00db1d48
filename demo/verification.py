"""What ``claim-check verify`` finds: the same checks as after a deployment to an AWS account."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterable, Sequence
from functools import partial
from typing import ClassVar

from claim_check_ops.local import EmbeddedAws
from demo.scenario import Row, Scenario, Step


class Verification(Scenario):
    """Runs the command for some stacks."""

    title: ClassVar[str] = "Verification"
    about: ClassVar[str] = "The results of claim-check verify, which you can also run against your own AWS account."
    columns: ClassVar[tuple[str, ...]] = ("test event", "of", "expected", "found", ">seconds")

    def __init__(self, aws: EmbeddedAws, stacks: Iterable[str]) -> None:
        """Name the stacks."""
        super().__init__()
        self._aws, self._stacks = aws, stacks
        self._found: list[Row] = []

    def phases(self) -> Iterable[Sequence[Step]]:
        """One call of the command for each stack."""
        yield [(f"test events to {stack}", partial(self._verify, stack)) for stack in self._stacks]

    def look(self) -> list[Row]:
        """The checks of all stacks."""
        return self._found

    def _verify(self, stack: str) -> None:
        command = [sys.executable, "-m", "claim_check_ops", "verify", stack, "--json"]
        environment = self._aws.process_environment()
        done = subprocess.run(command, capture_output=True, check=False, env=environment, text=True)  # noqa: S603 - our own command
        if not done.stdout:
            self.fail(f"{stack}: {done.stderr.strip()}")
            return
        for check in json.loads(done.stdout)["checks"]:
            problems = () if check["found"] == check["expected"] else (f"expected {check['expected']}",)
            values = tuple(check[name] for name in ("of", "expected", "found", "seconds"))
            self._found.append(Row(check["sent"], values, problems))
