"""A partner who repeatedly uploads one file, a consumer that loads it, and an operator."""

from dataclasses import replace

from claim_check_ops.operations.catch_up.missed_files import CatchUp
from tests.support.drop_world import DROPS, locations, notification
from tests.support.replacements import ReplacementWorld

KEY = "acme/orders-2026-12.csv"


class PartnerWorld(ReplacementWorld):
    """A pipeline that loads the files from `tests.support.replacements`."""

    def __init__(self, folder, once_per="name", *, versioned=False, **options):
        """The operator's files are written to ``folder``."""
        super().__init__(folder, **options)
        self.objects.versioned = versioned
        self.deploy(once_per)

    def deploy(self, once_per):
        """Change the option for the consumer and the operator."""
        self.options["load_from"] = locations(once_per)

    def put(self, content, key=KEY):
        """Upload a file; returns its notification, which is not sent."""
        self.clock.advance(1)
        return notification(self.drop(key, content))

    def notify(self, *bodies):
        for body in bodies:
            self.send_body(body)
        self.work()

    def upload(self, content, key=KEY):
        """Upload a file, and let the consumer work; returns its notification."""
        body = self.put(content, key)
        self.notify(body)
        return body

    def delete_newest_version(self, key=KEY):
        """Make the version before it current again. S3 sends no notification that `load_from` gets."""
        self.objects.objects[DROPS, key].pop()

    def expire_rows(self):
        for key in [key for key, row in self.table.rows.items() if row.ttl < self.clock.now()]:
            del self.table.rows[key]

    def catch_up(self):
        """Run ``catch-up`` as with ``--go``, and return the files' states."""
        dlq = self.dlq()
        settings = replace(dlq.settings, queue_url=self.queue_url)
        run = CatchUp(settings=settings, s3=self.objects, inbox=dlq.inbox, queue=self.queue, runtime=dlq.runtime)
        files = [file for page in run.pages() for file in page]
        run.enqueue([file for file in files if file.state == "missed"])
        run.keep_forever([file for file in files if file.is_expiring], dlq.inbox_changes)
        return [file.state for file in files if file.is_counted]
