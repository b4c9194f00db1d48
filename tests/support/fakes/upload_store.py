"""An in-memory model of direct uploads to S3: presigned PUTs, tags, and the expiry of unconfirmed objects."""

import base64
import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from urllib.parse import parse_qsl, urlencode

from claim_check.errors import MissingPayload
from claim_check.payloads.objects import SignedPut
from claim_check.spec.limits import UNCONFIRMED_SECONDS
from claim_check.spec.object_keys import TAG_STATE, TAG_UNCONFIRMED
from tests.support.fakes.s3_times import RoundingObjects

OK, FORBIDDEN, EXISTS, BAD_DIGEST = 200, 403, 412, 400


@dataclass
class FakeUploadStore(RoundingObjects):
    """An `InMemoryObjects` that also implements `UploadStore`.

    Attributes:
        granted: Every grant, with its location and expiry time, by URL.
        tag_sets: Tags by bucket and key.
    """

    granted: dict[str, tuple[str, str, float, Mapping[str, str]]] = field(default_factory=dict)
    tag_sets: dict[tuple[str, str], dict[str, str]] = field(default_factory=dict)

    def sign_put(
        self,
        *,
        bucket: str,
        key: str,
        content_length: int,
        content_type: str,
        sha256: str,
        metadata: Mapping[str, str],
        tags: Mapping[str, str],
        expires_seconds: int,
    ) -> SignedPut:
        with self.faults.around("sign_put"):
            headers = {
                "content-length": str(content_length),
                "content-type": content_type,
                "if-none-match": "*",
                "x-amz-checksum-sha256": base64.b64encode(bytes.fromhex(sha256)).decode(),
                "x-amz-tagging": urlencode(tags),
                **{f"x-amz-meta-{name}": value for name, value in metadata.items()},
            }
            url = f"https://s3/{bucket}/{key}?signature={len(self.granted)}"
            self.granted[url] = (bucket, key, self.clock.now() + expires_seconds, headers)
            return SignedPut(url=url, headers=headers)

    def tags(self, *, bucket: str, key: str, version_id: str | None) -> Mapping[str, str]:
        with self.faults.around("tags"):
            self._require(bucket, key, version_id)
            return dict(self.tag_sets.get((bucket, key), {}))

    def replace_tags(self, *, bucket: str, key: str, version_id: str | None, tags: Mapping[str, str]) -> None:
        with self.faults.around("replace_tags"):
            self._require(bucket, key, version_id)
            self.tag_sets[bucket, key] = dict(tags)

    # --- What happens outside ---------------------------------------------------------------------------------------

    def upload(self, put: SignedPut, content: bytes, **changed: str) -> int:
        """Upload as a client would, and return S3's response. In header overrides, ``_`` stands for ``-``."""
        bucket, key, expires_at, signed = self.granted[put.url]
        headers = {**put.headers, **{name.replace("_", "-"): value for name, value in changed.items()}}
        if self.clock.now() > expires_at or headers != dict(signed):
            return FORBIDDEN
        digest = base64.b64encode(hashlib.sha256(content).digest()).decode()
        if len(content) != int(headers["content-length"]) or digest != headers["x-amz-checksum-sha256"]:
            return BAD_DIGEST
        if self.content(bucket, key) is not None:
            return EXISTS
        start = "x-amz-meta-"
        metadata = {name.removeprefix(start): value for name, value in headers.items() if name.startswith(start)}
        self._write(bucket, key, content, headers["content-type"], metadata)
        self.tag_sets[bucket, key] = dict(parse_qsl(headers["x-amz-tagging"]))
        return OK

    def expire_unconfirmed(self) -> None:
        """Apply the lifecycle rule for unconfirmed uploads, as of now."""
        now = self.clock.now()
        for (bucket, key), tags in list(self.tag_sets.items()):
            found = self._current(bucket, key)
            unconfirmed = tags.get(TAG_STATE) == TAG_UNCONFIRMED
            if found is not None and unconfirmed and _age(found.info.last_modified, now) > UNCONFIRMED_SECONDS:
                self.delete(bucket, key)
                del self.tag_sets[bucket, key]

    def _require(self, bucket: str, key: str, version_id: str | None) -> None:
        found = self._current(bucket, key)
        if found is None or version_id not in {None, found.info.version_id}:
            raise MissingPayload("there is no such object")


def _age(moment: datetime | None, now: float) -> float:
    assert moment is not None
    return now - moment.timestamp()
