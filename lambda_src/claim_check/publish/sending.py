"""Sends a batch of messages, and retries any that weren't accepted."""

from collections.abc import Sequence
from dataclasses import replace

from claim_check.errors import PublishError, Unavailable
from claim_check.messages.delivery import MessageSender, OutgoingMessage, SendResult
lazy from claim_check.runtime import Retry, Runtime


def send_all(
    queue: MessageSender,
    queue_url: str,
    messages: Sequence[OutgoingMessage],
    *,
    retry: Retry,
    runtime: Runtime,
    started: float | None = None,
) -> list[SendResult]:
    """Send up to ten messages, retrying temporary failures, and return one result for each.

    After a lost response, a message can be sent twice. A FIFO queue drops the duplicate by its deduplication ID. With
    other destinations, the consumer's inbox drops the duplicate. A rejection after a lost response isn't final, since
    the earlier attempt may have sent the message. If a whole request is rejected, each message is sent on its own, in
    case just one of them was the cause.

    ``started`` is when the retry time budget began, on the monotonic clock. It defaults to now.
    """
    results = dict.fromkeys(range(len(messages)), SendResult(error_code="no time was left"))
    left = list(results)
    unanswered: set[int] = set()
    if started is None:
        started = runtime.monotonic()
    for _ in retry.tries(runtime, started=started):
        batch = [messages[index] for index in left]
        try:
            answers = queue.send_batch(queue_url, batch)
        except Unavailable as error:
            unanswered.update(left)
            answers = [SendResult(error_code=str(error))] * len(left)
        except PublishError as error:
            answers = [SendResult(error_code=str(error), sender_fault=True)]
            if len(left) > 1:
                answers = [
                    send_all(queue, queue_url, [message], retry=retry, runtime=runtime, started=started)[0]
                    for message in batch
                ]
        for index, answer in zip(left, answers, strict=True):
            results[index] = replace(answer, sender_fault=False) if index in unanswered else answer
        left = [index for index in left if results[index].sqs_message_id is None and not results[index].sender_fault]
        if not left:
            break
    return list(results.values())
