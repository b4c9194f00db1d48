"""Opens a case, extracts its files, and reports when it's ready, stalled, or past its deadline."""

import logging
import os
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import cache

from pydantic import AwareDatetime, BaseModel, Field

from claim_check import AlreadyStaged, Message, Router, Table, Transaction
from claim_check.outbox import Outbox

workflow = Router()


class Fact(BaseModel):
    case: str


class CaseOpened(Fact):
    files: list[str] = Field(min_length=1, max_length=50)


class FileAdded(Fact):
    name: str


class FileExtracted(Fact):
    name: str


class CaseReady(Fact):
    """Every file has been extracted."""


class FilesDue(Fact):
    """A timer: every file should have been extracted by now."""


class FilesStalled(Fact):
    """Some files weren't extracted in time."""


class DeadlineSet(Fact):
    at: AwareDatetime
    version: int


class DeadlineDue(Fact):
    """A timer for one version of the deadline."""

    version: int


class DeadlinePassed(Fact):
    """The current deadline has passed."""


@cache
def outbox() -> Outbox:  # a function, so that a test can import this module and replace it
    return Outbox.from_environment()


def cases() -> Table:
    return Table(os.environ["CASES_TABLE"], partition_key="pk")


def key(kind: str, message: Message, fact: Fact) -> dict[str, str]:
    return {"pk": f"{kind}#{message.tenant_id}#{fact.case}"}


def submit(tenant: str, opened: CaseOpened) -> None:
    with suppress(AlreadyStaged), outbox().transaction() as tx:
        outbox().stage(
            opened,
            tx,
            destination="workflow",
            tenant_id=tenant,
            message_id=f"opened-{opened.case}",
            correlation_id=opened.case,
        )


@workflow.on(CaseOpened)
def start(opened: CaseOpened, message: Message, tx: Transaction) -> None:
    if tx.get(cases(), key("files", message, opened)) is not None:
        return
    tx.put(cases(), {**key("files", message, opened), "missing": opened.files})
    for number, name in enumerate(opened.files):
        file = FileAdded(case=opened.case, name=name)
        outbox().stage(file, tx, destination="extract", message_id=f"file-{number}-{opened.case}")
    in_an_hour = datetime.now(UTC) + timedelta(hours=1)
    outbox().stage(FilesDue(case=opened.case), tx, destination="workflow", deliver_at=in_an_hour)


def extract(file: FileAdded, tx: Transaction) -> None:
    # your OCR goes here
    outbox().stage(FileExtracted(case=file.case, name=file.name), tx, destination="workflow")


@workflow.on(FileExtracted)
def collect(file: FileExtracted, message: Message, tx: Transaction) -> None:
    row = tx.get(cases(), key("files", message, file))
    if row is None or file.name not in row["missing"]:
        return
    row["missing"] = [name for name in row["missing"] if name != file.name]
    tx.put(cases(), row)
    if not row["missing"]:
        outbox().stage(CaseReady(case=file.case), tx, destination="notify")


@workflow.on(FilesDue)
def check_files(due: FilesDue, message: Message, tx: Transaction) -> None:
    row = tx.get(cases(), key("files", message, due))
    if row is not None and row["missing"]:
        outbox().stage(FilesStalled(case=due.case), tx, destination="notify")


@workflow.on(DeadlineSet)
def move(deadline: DeadlineSet, message: Message, tx: Transaction) -> None:
    row = tx.get(cases(), key("deadline", message, deadline))
    if row is None or row["version"] < deadline.version:
        tx.put(cases(), {**key("deadline", message, deadline), "version": deadline.version})
        timer = DeadlineDue(case=deadline.case, version=deadline.version)
        outbox().stage(timer, tx, destination="workflow", deliver_at=deadline.at)


@workflow.on(DeadlineDue)
def check_deadline(due: DeadlineDue, message: Message, tx: Transaction) -> None:
    row = tx.get(cases(), key("deadline", message, due))
    if row is not None and row["version"] == due.version:
        outbox().stage(DeadlinePassed(case=due.case), tx, destination="notify")


def notify(message: Message) -> None:
    logging.getLogger(__name__).info("%s: %s", message.correlation_id, message.event_type)  # your email goes here
