"""Stores archived dead-lettered messages in S3."""

import hashlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import batched, islice
from typing import Final

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.failures import code_of, key_fix
from claim_check.aws.s3 import S3ObjectStore
from claim_check.dead_letters.archive import (
    ARCHIVE_CONTENT_TYPE,
    ArchivedMessage,
    archive_key,
    archive_prefix,
    archive_prefixes,
    encode_archived,
    in_fifo_order,
    keys_by_message,
    read_archived,
)
from claim_check.errors import AccessDenied, ArchiveRefused, MissingPayload, PublishError, ReadRefused
from claim_check.messages.delivery import Delivery, is_fifo
from claim_check.payloads.objects import ObjectExists
from claim_check.publish.parallel import ParallelCalls
from claim_check.spec.object_keys import ARCHIVE_PREFIXES
lazy from claim_check.stub_types import S3Client

PARALLEL_READS: Final = 16
DELETE_KEYS: Final = 1000
"""The maximum number of keys in one ``DeleteObjects`` request."""


class S3DeadLetterArchive:
    """Implements `claim_check.dead_letters.archive.DeadLetterArchive` on one S3 bucket."""

    def __init__(self, client: S3Client, bucket: str) -> None:
        self._client = client
        self._bucket = bucket
        self._objects = S3ObjectStore(client)

    def put(self, message: ArchivedMessage) -> bool:
        """Store a message with one conditional PUT, which S3 verifies by SHA-256. Return False if it already exists."""
        content = encode_archived(message)
        put = partial(
            self._objects.put_if_absent,
            bucket=self._bucket,
            key=archive_key(message.delivery),
            body=content,
            content_length=len(content),
            sha256=hashlib.sha256(content).hexdigest(),
            content_type=ARCHIVE_CONTENT_TYPE,
            metadata={},
        )
        try:
            _refusable(put, "s3:PutObject")
        except ObjectExists:
            return False
        return True

    def messages(self, queue: str, *, all_prefixes: bool = True) -> Iterator[ArchivedMessage]:
        if not all_prefixes:
            return self._read_all(keys_by_message([self._keys(archive_prefix(queue))]))
        if is_fifo(queue):
            return in_fifo_order(self._listed(queue), self._read_all)
        return self._read_all(self._listed(queue))

    def _read_all(self, listed: Iterator[Sequence[str]]) -> Iterator[ArchivedMessage]:
        with ParallelCalls(PARALLEL_READS) as pool:
            for batch in batched(listed, PARALLEL_READS):
                messages = pool.start(self._read, [keys[0] for keys in batch])()
                for message, keys in zip(messages, batch, strict=True):
                    if message is not None:
                        yield replace(message, keys=keys)

    def count(self, queue: str, limit: int | None = None) -> int:
        return sum(1 for _ in islice(self._listed(queue), limit))

    def stored(self, delivery: Delivery) -> ArchivedMessage | None:
        return self._read(archive_key(delivery))

    def remove(self, messages: Sequence[ArchivedMessage]) -> list[ArchivedMessage]:
        by_key = {key: message for message in messages for key in message.keys or [archive_key(message.delivery)]}
        refused: dict[str, ArchivedMessage] = {}
        for batch in batched(by_key, DELETE_KEYS):
            for key in self._objects.remove(self._bucket, dict.fromkeys(batch)):
                refused[by_key[key].id] = by_key[key]
        return list(refused.values())

    def _listed(self, queue: str) -> Iterator[list[str]]:
        """Return each archived message's keys, oldest message first."""
        return keys_by_message([self._keys(prefix) for prefix in archive_prefixes(queue)])

    def _keys(self, prefix: str) -> Iterator[str]:
        pages = self._objects.pages(bucket=self._bucket, prefix=prefix)
        while page := _refusable(partial(next, pages, None), "s3:ListBucket"):
            yield from (listed.key for listed in page)

    def _read(self, key: str) -> ArchivedMessage | None:
        with suppress(MissingPayload):  # removed since it was listed
            opened = _refusable(partial(self._objects.open, bucket=self._bucket, key=key), "s3:GetObject")
            try:
                return read_archived(key, b"".join(iter(partial(opened.body.read, 1 << 20), b"")))
            finally:
                opened.body.close()
        return None


def _refusable[Answer](call: Callable[[], Answer], permission: str) -> Answer:
    try:
        return call()
    except (AccessDenied, ReadRefused, PublishError) as error:
        cause = error.__cause__
        code = code_of(cause) if isinstance(cause, ClientError | BotoCoreError) else str(error)
        to_check = f"{permission} on {' and '.join(ARCHIVE_PREFIXES)}, the bucket's name and policy, and its KMS key"
        fix = key_fix(error) or f"check {to_check}"
        raise ArchiveRefused(f"the archive denied access: {code}. Fix: {fix}") from error
