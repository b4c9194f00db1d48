"""A client of CloudFormation that describes the outputs of stacks."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Self

from botocore.exceptions import ClientError


@dataclass
class FakeStacks:
    """The outputs of each stack, one stack on each page."""

    outputs: dict[str, dict[str, str]] = field(default_factory=dict)
    denied: bool = False

    def get_paginator(self, operation: str) -> Self:
        """Only ``describe_stacks``."""
        assert operation == "describe_stacks"
        return self

    def paginate(self) -> Iterator[dict[str, Any]]:
        if self.denied:
            raise ClientError({"Error": {"Code": "AccessDenied"}}, "DescribeStacks")
        for name, outputs in self.outputs.items():
            listed = [{"OutputKey": key, "OutputValue": value} for key, value in outputs.items()]
            yield {"Stacks": [{"StackName": name, "Outputs": listed}]}
