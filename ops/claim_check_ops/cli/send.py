"""``claim-check send``: publish files as events."""

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from itertools import islice
from typing import Annotated, Any, Final

import typer
from rich.console import Console
lazy from rich.progress import BarColumn, DownloadColumn, Progress, TextColumn, TimeRemainingColumn, TransferSpeedColumn

from claim_check.errors import ClaimCheckError
from claim_check.settings import ProducerSettings, WireFormat
from claim_check_ops.discovery.start_check import CannotStart
from claim_check_ops.shell import terminal
from claim_check_ops.shell.aws import ExpiredToken, expiry_as_aws_error, explained
from claim_check_ops.shell.options import age_option
from claim_check_ops.shell.progress_line import ProgressLine
from claim_check_ops.shell.signals import exit_on_sigterm
from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import format_duration, format_size
lazy from claim_check.messages.delivery import is_fifo
lazy from claim_check.messages.payload_kinds import Claim
lazy from claim_check.payloads.source import Step
lazy from claim_check.publish import invocation, wiring
lazy from claim_check.publish.producer import Producer
lazy from claim_check.publish.sender import Published, Unpublished
lazy from claim_check.runtime import Runtime
lazy from claim_check_ops.discovery.catalog import Target, discover
lazy from claim_check_ops.discovery.producer_lookup import producer_settings, subscribers_of
lazy from claim_check_ops.operations.events.advice import LOADED_TWICE
lazy from claim_check_ops.operations.send import (
    STDIN,
    File,
    Sent,
    batches,
    checked_files,
    is_destination_implied,
    send_files,
)
lazy from claim_check_ops.operations.send_outcomes import Awaited, awaited_behind, outcomes, state_document, state_text

WAIT_SECONDS: Final = 300
NO_OUTCOME: Final = 3
"""The exit code of ``--wait`` when no file has failed, but at least one outcome is unknown."""

_HOW_TO_RETRY: Final = (
    "To retry a file that failed, send it alone, with the ID above as --id. Without --id, each file becomes a new "
    "event, so any that did arrive would be processed twice."
)
_MAY_BLOCK: Final = 'With on_poison="block", a rejected message blocks its group instead. To check, run `{}`.'
_EARLIER_OUTCOME: Final = (
    "was dead-lettered before this send, so this is the earlier outcome. A FIFO queue drops a repeat for five minutes; "
    "otherwise, the consumer may still process it. To try a fix and see its outcome, use `{}`."
)


def send(
    files: Annotated[list[str], typer.Argument(help="Files to publish. Use - for standard input.", metavar="FILE")],
    *,
    tenant: Annotated[str, typer.Option(help="Tenant that the events belong to.")],
    event_type: Annotated[str, typer.Option("--type", help="Event type, such as InvoicesUploaded.")],
    event_version: Annotated[int, typer.Option(min=1, help="Version of the payload's schema.")] = 1,
    group: Annotated[
        str | None, typer.Option(help="Message group. Required for FIFO queues, where the files stay in order.")
    ] = None,
    content_type: Annotated[
        str | None, typer.Option(help="Media type. Default: inferred from each file's extension.")
    ] = None,
    message_id: Annotated[
        str | None, typer.Option("--id", help="Event ID, when you send a single file. Default: a new ID.")
    ] = None,
    idempotency_key: Annotated[
        str | None, typer.Option(help="Key that consumers deduplicate on, for a single file. Default: the event ID.")
    ] = None,
    sensitive: Annotated[
        bool, typer.Option("--sensitive", help="Always store the payload in S3, even if it fits in the message.")
    ] = False,
    wire_format: Annotated[
        WireFormat | None, typer.Option(help="Message format. Default: the pipeline's setting.")
    ] = None,
    pipeline: Annotated[
        str | None, typer.Option(help="Pipeline to use if you have several, such as Shop/orders.")
    ] = None,
    topic: Annotated[
        str | None,
        typer.Option(help="Send to every subscriber of this topic or event bus. Give its construct ID, name, or ARN."),
    ] = None,
    function: Annotated[str | None, typer.Option(help="Select the pipeline by one of its Lambda functions.")] = None,
    queue_url: Annotated[
        str | None, typer.Option(help="Select the destination by its queue URL, or by the ARN of a topic or event bus.")
    ] = None,
    bucket: Annotated[
        str | None,
        typer.Option(
            help="Payload bucket. Together with --queue-url, it skips all lookups, so the pipeline's settings do not "
            "apply."
        ),
    ] = None,
    wait: Annotated[
        bool, typer.Option("--wait", help="Wait until each file is completed or dead-lettered, and print the outcome.")
    ] = False,
    timeout: Annotated[
        float | None, age_option(f"Total time limit for --wait, such as 15m. Default: {WAIT_SECONDS // 60}m.")
    ] = None,
    consumer: Annotated[
        str | None,
        typer.Option(
            help="Same as --pipeline. When you send to a topic or event bus, it names the consumer to --wait for."
        ),
    ] = None,
    as_json: terminal.AsJson = False,
) -> None:
    """Publish files as events, and print their event IDs.

    Choose the pipeline with --pipeline, --function, or --queue-url. Without those options, the environment variables
    CLAIM_CHECK_BUCKET and CLAIM_CHECK_QUEUE_URL are used. If those aren't set either, the files go to the only pipeline
    in this account and Region, unless it subscribes to a topic or event bus.

    Files that you send to a pipeline reach no other subscriber of its topic. To reach all of them, pass --topic, which
    uses their strictest settings, as `Producer.from_stack` does. Add --pipeline to use that subscriber's `max_payload`,
    or to choose among topics with the same name. With --wait, the outcome is that of the one --consumer that you name.

    If those two variables, or --queue-url and --bucket, name the destination, all other settings come from your
    environment. To follow the pipeline's settings, set every variable of its `producer_environment()`.
    Unless those settings are known to allow inline payloads, every file goes to S3.

    To correct a dead-lettered file, use `dlq replace`. Sending it as a new event would repeat whatever a partial load
    has already committed.

    The events have no `domain_ref` or custom attributes, so a subscriber that filters by those misses them. If you need
    either, publish with a `Producer`.

    Each file's line has its event ID, how the payload traveled (inline, or claim for S3), its size, and its name. With
    --wait, a second line has its state. If a file hasn't been received after five seconds, --wait also checks that the
    consumer's function can start, and exits with 3 if it can't. The check invokes the function with an empty batch,
    which never reaches your handler.

    Standard input is first copied to TMPDIR. On a FIFO queue, files are sent in the order you list them, and if one
    fails, the rest aren't sent. An upload can take as long as the pipeline's `before_send`. If you interrupt the
    command, it lists the files that may not have been sent.

    Exits with 0 if every file was published, 1 if any was not, 2 on a usage error (nothing is sent), and 130 if
    interrupted.

    With --wait, the command waits for each file in turn. If that file's handler fails and will be retried, the command
    prints the first error since this send, and its line, to standard error, and keeps waiting. If you repeat an event
    that is already dead-lettered, the command may print the earlier outcome, and then says so on standard error. Use
    `dlq redrive` to try a fix.

    With --wait, the exit code is 0 only if every file was completed. It is 1 if any file was dead-lettered, skipped, or
    erased. It is 3 if no file failed, but an outcome was still unknown when the wait ended. That includes a file that
    SQS itself has moved to the dead-letter queue, because the inbox doesn't record such a move.
    """
    _check_files(files, for_one={"--id": message_id, "--idempotency-key": idempotency_key})
    catalog = discover()
    # Other commands select a pipeline with --consumer, so it does that here too. If the destination is already
    # known, it only names the consumer to wait for, because sending to its queue would bypass other subscribers.
    is_chosen = pipeline or function or queue_url or topic is not None
    if consumer is not None and (consumer == pipeline or not (is_chosen or is_destination_implied(catalog))):
        pipeline = consumer
        consumer = consumer if wait else None
    for option, value in (("--timeout", timeout), ("--consumer", consumer)):
        if value is not None and not wait:
            raise typer.BadParameter("has no effect without --wait. Fix: add --wait", param_hint=option)
    settings = producer_settings(
        catalog,
        function=function,
        queue_url=queue_url,
        bucket=bucket,
        wire_format=wire_format,
        pipeline=pipeline,
        topic=topic,
    )
    if is_fifo(settings.queue_url) and group is None:
        raise typer.BadParameter("is required for FIFO queues", param_hint="--group")
    checked = checked_files(
        files,
        max_bytes=settings.max_payload_bytes,
        content_type=content_type,
        message_id=message_id,
        idempotency_key=idempotency_key,
        tenant_id=tenant,
        event_type=event_type,
        event_version=event_version,
        group_id=group,
        sensitive=sensitive,
    )
    producer = _producer(settings)
    awaited = None
    if wait:
        with terminal.exit_codes(
            failed=terminal.WRONG_USE, about="Nothing was sent, because --wait cannot read event states: "
        ):
            awaited = awaited_behind(
                catalog,
                settings.queue_url,
                Target(name=consumer, function=function),
                first=checked[0].event,
                by_pipeline=pipeline is not None,
                choices=[] if topic is None else subscribers_of(catalog.inventory, settings.queue_url),
            )
    sent: list[Sent] = []
    interrupted = _send(producer, checked, sent, as_json=as_json)
    if awaited is not None and not interrupted:
        interrupted = _wait(awaited, sent, seconds=WAIT_SECONDS if timeout is None else timeout, as_json=as_json)
    if as_json:
        terminal.show_json(_document(checked, sent, with_states=wait))
    raise typer.Exit(terminal.INTERRUPTED if interrupted else _exit_code(sent, waited=wait))


def _check_files(files: Sequence[str], *, for_one: Mapping[str, str | None]) -> None:
    for option, given in for_one.items():
        if given is not None and len(files) > 1:
            raise typer.BadParameter(f"applies to a single file, but you passed {len(files)}", param_hint=option)
    if files.count(STDIN) > 1:
        raise typer.BadParameter("standard input can be sent only once", param_hint="FILE")


def _send(producer: Producer, files: Sequence[File], sent: list[Sent], *, as_json: bool) -> bool:
    """Send the files, print a line for each, and return whether the command was interrupted."""
    console = Console(stderr=True)
    try:
        with exit_on_sigterm(), _send_progress(console, files) as progress:
            attempts = send_files(producer, files, progress.moved)
            for batch in batches(files):
                start = len(sent)
                sent.extend(islice(attempts, len(batch)))  # record the whole batch first, because printing can fail
                for index in range(start, len(sent)):
                    progress.finished(index)
                    if not as_json:
                        _print(sent[index])
    except KeyboardInterrupt:
        _print_unsent("Interrupted", files, sent)
        return True
    except OSError as error:  # for example, `head` closed the pipe, and the shell will report its exit code instead
        _print_unsent(f"Stopped: {error.strerror}", files, sent)
        raise
    if not as_json and any(isinstance(attempt.result, Unpublished) for attempt in sent):
        terminal.warn(_HOW_TO_RETRY)
    return False


def _print_unsent(cause: str, files: Sequence[File], sent: Sequence[Sent]) -> None:
    failed = [attempt.file for attempt in sent if isinstance(attempt.result, Unpublished)]
    unsent = [*failed, *files[len(sent) :]]
    if not unsent:
        terminal.warn(f"{cause}. All files were sent.")
        return
    terminal.warn(f"{cause}. These files may not have been sent. To retry one safely, pass its ID as --id:")
    for file in unsent:
        terminal.warn(f"{file.event.message_id}  {file.name}")


def _wait(awaited: Awaited, sent: list[Sent], *, seconds: float, as_json: bool) -> bool:
    """Record each published file's outcome in ``sent``, print it, and return whether the wait was interrupted."""
    published = {index: attempt.result for index, attempt in enumerate(sent) if isinstance(attempt.result, Published)}
    states = outcomes(awaited, published.values(), seconds=seconds, on_failed_attempt=terminal.warn)
    try:
        with exit_on_sigterm(), expiry_as_aws_error():
            for index, state in zip(published, states, strict=True):
                sent[index] = replace(sent[index], state=state)
                if not as_json:
                    terminal.echo(f"{published[index].message_id}  {state_text(state)}  {sent[index].file.name}")
                if state.status == "dead-lettered" and state == awaited.before:
                    redrive = suggest("dlq redrive", id=published[index].idempotency_key, consumer=awaited.service)
                    terminal.warn(f"{published[index].message_id} {_EARLIER_OUTCOME.format(redrive)}")
                elif state.status == "dead-lettered" and not state.attempts and sent[index].file.event.group_id:
                    terminal.warn(_MAY_BLOCK.format(suggest("inbox list", consumer=awaited.service)))
                if state.items and state.status == "dead-lettered":
                    terminal.warn(f"{published[index].message_id} has committed items. {LOADED_TWICE}")
    except KeyboardInterrupt:
        terminal.warn("Interrupted. Files that were already sent will still be processed.")
        return True
    except CannotStart as error:
        terminal.warn(str(error))
        terminal.warn("The files stay queued, and are retried until SQS dead-letters them or they expire.")
        return False
    except (ClaimCheckError, ExpiredToken) as error:
        terminal.warn(f"The outcome cannot be read: {type(error).__name__}: {explained(error)}")
        return False
    if not all(attempt.state.done for attempt in sent if attempt.state):
        waited = format_duration(seconds)
        status = suggest("status", selector="", consumer=awaited.service)
        unless = ", unless its subscription filtered them out" if awaited.is_subscriber else ""
        terminal.warn(
            f"Stopped waiting after {waited}. Unfinished files stay in the pipeline{unless}. "
            f"To check for a backlog or dead letters, run `{status}`."
        )
    return False


def _exit_code(sent: Sequence[Sent], *, waited: bool) -> int:
    statuses = {attempt.state.status if attempt.state else None for attempt in sent}
    skipped_or_erased = any(
        attempt.state.status == "completed" and attempt.state.code for attempt in sent if attempt.state
    )
    if (
        skipped_or_erased
        or "dead-lettered" in statuses
        or any(isinstance(attempt.result, Unpublished) for attempt in sent)
    ):
        return terminal.FAILED
    if waited and statuses != {"completed"}:
        return NO_OUTCOME
    return 0


def _print(sent: Sent) -> None:
    name = sent.file.name
    result = sent.result
    if isinstance(result, Published):
        delivery = "claim" if isinstance(result.payload, Claim) else "inline"
        size = format_size(result.content_length)
        terminal.echo(f"{result.message_id}  {delivery:<6}  {size:>9}  {name}")
    else:
        text = f"{result.message_id}  not sent: {name}: {explained(result.error)}"
        terminal.warn(text)


def _document(files: Sequence[File], sent: Sequence[Sent], *, with_states: bool) -> dict[str, Any]:
    rows = [{"file": attempt.file.name, **_row(attempt.result)} for attempt in sent]
    if with_states:
        for row, attempt in zip(rows, sent, strict=True):
            row["state"] = state_document(attempt.state)
    unknown = {"type": "Interrupted", "message": "it may not have been sent; send it again with this ID"}
    rows += [{"file": file.name, "messageId": file.event.message_id, "error": unknown} for file in files[len(sent) :]]
    failed = sum("error" in row for row in rows)
    return {"published": len(rows) - failed, "failed": failed, "files": rows}


def _row(result: Published | Unpublished) -> dict[str, Any]:
    if isinstance(result, Published):
        return invocation.to_answer(result)
    return {
        "messageId": result.message_id,
        "error": {"type": type(result.error).__name__, "message": str(result.error)},
    }


class SendProgress:
    """Progress bars for hashing and uploading all files."""

    def __init__(self, progress: Progress, files: Sequence[File], start: Callable[[], None]) -> None:
        """Create one progress bar for hashing and one for uploading. Only the one that moved last is visible.

        A stream's size isn't known in advance, so it's added to the bars' totals later. ``start`` isn't called until
        every stream has been read, because the program that writes one may be showing a prompt.
        """
        self._progress = progress
        self._start = start
        self._file_count = len(files)
        self._sizes = {index: file.size for index, file in enumerate(files) if file.size is not None}
        self._done: dict[Step, dict[int, int]] = {"hash": {}, "upload": {}}
        self._tasks = {step: progress.add_task(step, total=sum(self._sizes.values()) or None) for step in self._done}
        self._lock = threading.Lock()

    def moved(self, index: int, step: Step, done: int, total: int) -> None:
        """Record a file's progress. This method can be called from any thread."""
        with self._lock:
            self._sizes[index] = total
            self._done[step][index] = done
            self._update(step)

    def finished(self, index: int) -> None:
        with self._lock:
            for step, done in self._done.items():
                done[index] = self._sizes.setdefault(index, 0)
                self._update(step)

    def _update(self, step: Step) -> None:
        total = sum(self._sizes.values())
        self._progress.update(self._tasks[step], completed=sum(self._done[step].values()), total=total)
        for name, task in self._tasks.items():
            self._progress.update(task, visible=name == step)
        if len(self._sizes) == self._file_count:
            self._start()


@contextmanager
def _send_progress(console: Console, files: Sequence[File]) -> Iterator[SendProgress]:
    columns = (TextColumn("{task.description:>6}"), BarColumn(), DownloadColumn(), TransferSpeedColumn())
    progress = Progress(*columns, TimeRemainingColumn(), console=console)
    with ProgressLine(console, progress) as display:
        yield SendProgress(progress, files, display.start)


def _producer(settings: ProducerSettings) -> Producer:
    return wiring.producer(settings, runtime=Runtime())
