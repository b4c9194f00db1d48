"""What must hold at every moment of every history."""

import re
from contextlib import suppress
from functools import cache

from claim_check.errors import PermanentError
from claim_check.inbox.rows import ERASED, NEVER
from claim_check.inbox_stores import inbox_table
from claim_check.messages.envelope_codec import decode
from claim_check.messages.payload_kinds import Claim
from claim_check.settings import ConsumerSettings
from claim_check.spec.object_keys import ARCHIVE_PREFIX, PAYLOAD_PREFIX
from tests.support.simulation.clock import DAY, HOUR, MINUTE
from tests.support.simulation.shop import TENANT
from tests.support.templates import PROJECT

_UNITS = {"d": DAY, "h": HOUR, "min": MINUTE}


@cache
def documented(data):
    """The periods, in seconds, in the first row about some data in the security page's table."""
    page = (PROJECT / "docs/deploy/security.md").read_text(encoding="utf-8")
    kept_for = re.search(rf"^\| {data}[^|]*\|[^|]*\|([^|]*)\|$", page, re.MULTILINE)[1]
    return [int(days) * DAY for days in re.findall(r"(\d+) days", kept_for)]


class Invariants:
    """Checks a shop each midnight, after each long wait, and at the end.

    Attributes:
        repeats: The effects that a history repeats on purpose, as with ``inbox rerun``.
    """

    def __init__(self, shop):
        self.repeats = set()
        self._shop = shop
        self._account = shop.account

    def check(self):
        self._messages_have_their_payloads()
        self._nothing_is_applied_twice()
        for function in self._account.functions.values():
            if function.entry_point == "consumer":
                self._nothing_stays_longer_than_documented(ConsumerSettings.from_environment(function.variables))

    def outlive_printed_deadline(self, *, spare_days=0):
        """Wait past the deadline that ``dlq list`` prints now, and return it. A redrive must work just that long.

        ``spare_days`` is how much longer it must work if the CLI can know only the earliest possible deadline.
        """
        account = self._account
        printed = re.search(r"Retention ends in ([\d.]+) (\w+)", account.cli("dlq list").output)
        unit = _UNITS[printed[2]]
        seconds = float(printed[1]) * unit
        deadline = account.clock.now() + seconds
        account.wait(days=spare_days + (seconds - unit / 10) / DAY)  # it's rounded
        assert self._can_be_redriven(), "the printed deadline is too late"
        account.wait(days=2)  # the archive runs daily here, and S3 expires at midnight
        assert not self._can_be_redriven(), "the printed deadline is too early"
        return deadline

    def _can_be_redriven(self):
        return any(group["canBeSentBack"] == "yes" for group in self._shop.report("dlq list")["groups"])

    def _nothing_stays_longer_than_documented(self, settings):
        """The page has the defaults, so a longer plan extends its periods. S3 rounds each period up to midnight."""
        account = self._account
        now = account.clock.now()
        row_seconds = documented("Inbox rows")[0]
        extension = max(0, settings.inbox_ttl_seconds - row_seconds)
        payload_seconds = documented("Payloads in S3")
        for version in account.buckets.stored(PAYLOAD_PREFIX):
            limit = payload_seconds[0] + extension + DAY
            if version.noncurrent_since:
                limit = payload_seconds[-1] + 2 * (extension + DAY)
            assert now - version.written_at <= limit, "a payload is still stored"
        for version in account.buckets.stored(ARCHIVE_PREFIX):
            assert now - version.written_at <= documented("Archived")[0] + DAY, "a message is still archived"
        if settings.dlq_url:
            assert account.sqs.queue(settings.dlq_url).retention <= documented("Dead-lettered messages")[0]
        if settings.inbox_table in account.tables.properties:  # PostgreSQL deletes rows only while a consumer runs
            for row in inbox_table(settings.inbox_table).tenant_rows(TENANT):
                if row.ttl != NEVER and row.last_code != ERASED:
                    assert row.ttl - now <= row_seconds + extension, "an inbox row expires too late"
                    assert now - row.ttl <= account.tables.ttl_delay + DAY, "an inbox row has outlived its TTL"

    def _messages_have_their_payloads(self):
        for queue in self._account.sqs.queues.values():
            for message in queue.messages:
                with suppress(PermanentError):  # not an envelope
                    claim = decode(message.body).payload
                    if isinstance(claim, Claim):
                        versions = self._account.buckets.objects[claim.bucket, claim.key]
                        assert (claim.version_id or "null") in versions, f"a message in {queue.name} has no payload"

    def _nothing_is_applied_twice(self):
        repeated = {name for name, times in self._shop.applied().items() if times > 1} - self.repeats
        assert not repeated, f"{len(repeated)} effects were applied twice, such as {min(repeated)}"
