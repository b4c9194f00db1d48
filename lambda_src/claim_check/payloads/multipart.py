"""Uploads a large payload to S3 in parts, for `claim_check.payloads.writer`."""

import threading
from collections.abc import Callable, Mapping
from concurrent.futures import FIRST_EXCEPTION, wait
from contextlib import suppress
from contextvars import copy_context
from functools import partial

from claim_check.errors import PublishError, Unavailable
from claim_check.payloads.objects import ObjectStore, UploadedPart, UploadGone, UploadUnconfirmed, WriteConflict
from claim_check.payloads.sections import Part
from claim_check.payloads.source import PayloadSource
from claim_check.payloads.thread_pool import ThreadPool
from claim_check.runtime import Retry, Runtime


class MultipartUpload:
    """The upload of one object. Like a single PUT, it raises `ObjectExists` if the key is taken."""

    def __init__(
        self, objects: ObjectStore, source: PayloadSource, *, bucket: str, key: str, retry: Retry, runtime: Runtime
    ) -> None:
        self._objects = objects
        self._source = source
        self._bucket = bucket
        self._key = key
        self._retry = retry
        self._runtime = runtime

    def run(self, content_type: str, metadata: Mapping[str, str], *, threads: int, before_send: float) -> str | None:
        """Upload the parts, and return the object's version ID. The object doesn't exist until the last request.

        A failed upload is aborted, and never resumed. Resuming would need two more permissions, and the object would
        expire early, because its lifecycle clock starts when the upload does.
        """

        def call[Result](request: Callable[..., Result], **arguments: object) -> Result:
            return self._retry.call(partial(request, bucket=self._bucket, key=self._key, **arguments), self._runtime)

        began = self._runtime.now()
        upload_id = call(self._objects.start_upload, content_type=content_type, metadata=metadata)
        try:
            parts = self._send_parts(upload_id, threads)
            _check_duration(self._runtime.now() - began, before_send)
            complete = self._objects.complete_upload_if_absent
            return call(complete, upload_id=upload_id, parts=parts, content_length=self._source.content_length)
        except BaseException as error:
            with suppress(Exception):  # don't hide the first error; a lifecycle rule aborts the upload after a day
                call(self._objects.abort_upload, upload_id=upload_id)
            if isinstance(error, UploadGone):  # a request whose response was lost may have completed it, so look again
                raise WriteConflict from error
            raise

    def _send_parts(self, upload_id: str, threads: int) -> list[UploadedPart]:
        source = self._source
        stopped = threading.Event()
        send = partial(self._send_part, upload_id=upload_id, stopped=stopped)
        workers = min(threads, len(source.parts)) if source.side_by_side else 1  # 1 if seeking is slow
        if workers == 1:
            return [send(part) for part in source.parts]
        with ThreadPool(workers, thread_name_prefix="part") as pool:
            try:
                sent = [pool.submit(copy_context().run, send, part) for part in source.parts]
                done = wait(sent, return_when=FIRST_EXCEPTION).done
                return [future.result() for future in sent if future in done]  # raises the error of the first part
            except BaseException:
                stopped.set()  # ends running requests at their next read, so that no part arrives after the abort
                pool.shutdown(cancel_futures=True)
                raise

    def _send_part(self, part: Part, upload_id: str, stopped: threading.Event) -> UploadedPart:
        body = self._source.part_body(part, stopped=stopped)

        def send() -> UploadedPart:
            body.seek(0)
            return self._objects.upload_part(
                bucket=self._bucket,
                key=self._key,
                upload_id=upload_id,
                number=part.number,
                body=body,
                content_length=part.content_length,
                sha256=part.sha256,
            )

        try:
            return self._retry.call(send, self._runtime, also=WriteConflict)
        except (Unavailable, WriteConflict) as error:
            raise UploadUnconfirmed(
                f"payload: part {part.number} of {len(self._source.parts)} not accepted after {self._retry.attempts} "
                f"attempts: {str(error) or 'conflicting operations'}. Fix: publish it again"
            ) from error


def _check_duration(seconds: float, before_send: float) -> None:
    if seconds > before_send:
        raise PublishError(
            f"payload: its upload took {seconds:.0f} s, and its retention counts from the start of the upload. "
            f"Allowed: up to {before_send:.0f} s. Fix: raise before_send, or upload from a network closer "
            "to the bucket"
        )
