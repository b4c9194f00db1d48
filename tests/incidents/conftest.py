"""A shop in an emulator of its own, so that ``claim-check status`` is about the incident only."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import aws_dynamodb as dynamodb

from claim_check_cdk import ClaimCheckPipeline, FifoOptions, Outbox, S3Ingest
from claim_check_ops.local import EmbeddedAws
from tests.conftest import OnceForAll
from tests.support.deployed import deploy
from tests.support.shop import Shop


def synthesize(folder: Path) -> None:
    """Two pipelines, of which one blocks its groups; an outbox; and an ingest."""
    app = cdk.App(outdir=str(folder))
    stack = cdk.Stack(app, "shop")
    code: Any = {"handler_package": Path(__file__).parent / "shop"}
    key = dynamodb.Attribute(name="pk", type=dynamodb.AttributeType.STRING)
    dynamodb.TableV2(stack, "effects", table_name="effects", partition_key=key)
    orders = ClaimCheckPipeline(stack, "orders", handler="shop:handle", **code)
    ClaimCheckPipeline(stack, "payments", handler="shop:handle", fifo=FifoOptions(on_poison="block"), **code)
    Outbox(stack, "outbox", destinations={"orders": orders}, **code)
    S3Ingest(stack, "files", apply_put="shop:ignore", apply_delete="shop:ignore", **code)
    app.synth()


def synthesize_workshop(folder: Path) -> None:
    """A pipeline without a function, for a worker."""
    app = cdk.App(outdir=str(folder))
    stack = cdk.Stack(app, "workshop")
    key = dynamodb.Attribute(name="pk", type=dynamodb.AttributeType.STRING)
    dynamodb.TableV2(stack, "effects", table_name="effects", partition_key=key)
    ClaimCheckPipeline(stack, "scans")
    app.synth()


@pytest.fixture
def workshop(once_for_all: OnceForAll) -> Iterator[Shop]:
    """A new deployment whose worker has never run."""
    assembly = once_for_all("workshop", synthesize_workshop)
    with EmbeddedAws() as aws:
        yield Shop(aws, deploy(aws, assembly)["workshop"].resources)


@pytest.fixture
def shop(once_for_all: OnceForAll, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    """A new deployment whose schedules are off. Commands write their files into a temporary folder."""
    assembly = once_for_all("shop", synthesize)
    monkeypatch.chdir(tmp_path)
    with EmbeddedAws() as aws:
        made = Shop(aws, deploy(aws, assembly)["shop"].resources)
        made.settle("filesIngester")  # S3 sends a test event
        yield made
