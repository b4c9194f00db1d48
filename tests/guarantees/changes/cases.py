"""The changes that the drill makes: those in "Change a running pipeline", step by step.

To add a case, add a `Case` here. If the app can't express it yet, add a field to `Version`.
"""

from dataclasses import dataclass, replace
from itertools import accumulate

from tests.guarantees.changes.app import FIRST, SECOND, Version
from tests.releases.released_code import NEWEST


class Step:
    """One deployment: words from each step of the page that it takes, and the fields of `Version` it changes."""

    def __init__(self, *words, after_expiry=False, catch_up=False, **changes):
        """``after_expiry`` waits for all stored data to expire first. ``catch_up`` runs that command afterward."""
        self.words = words
        self.after_expiry = after_expiry
        self.catch_up = catch_up
        self.changes = changes


@dataclass(frozen=True)
class Case:
    """A change.

    Attributes:
        title: Words from its heading on the page, or from the first column of its row.
        start: The version that is running.
        steps: The deployments.
        shortcut_fails: For several steps: a pattern of what the drill reports if the last version is deployed at once.
        and_back: Whether the first version is deployed again afterward.
    """

    title: str
    start: Version
    steps: list[Step]
    shortcut_fails: str | None = None
    and_back: bool = False

    @property
    def versions(self):
        """The running version, and one for each deployment."""
        versions = accumulate(self.steps, lambda version, step: replace(version, **step.changes), initial=self.start)
        return [*versions, self.start] if self.and_back else list(versions)

    @property
    def expired_before(self):
        """The numbers of the deployments that wait for data to expire."""
        return [number for number, step in enumerate(self.steps, start=1) if step.after_expiry]

    @property
    def catch_up_after(self):
        """The numbers of the deployments that ``catch-up`` follows."""
        return [number for number, step in enumerate(self.steps, start=1) if step.catch_up]


BOTH = (FIRST, SECOND)
OLD = "OldKey"
NEW = "NewKey"
FAN_OUT = Version(consumers=BOTH, topic="sns", subscribers=BOTH, destination="topic")
RETRY = Step("`retry_for`", retry_minutes=30)


def _second_consumer(topic):
    steps = [
        Step("Subscribe both", consumers=BOTH, topic=topic, subscribers=BOTH, other_destination="topic"),
        Step("Point every publisher", destination="topic", other_destination="queue"),
        Step("Remove", other_destination=None),
    ]
    return Case("Add a second consumer", Version(), steps, shortcut_fails="is denied")


def _replace_key(start):
    steps = [
        Step("Grant the old key and the new one", granted_keys=(OLD, NEW)),
        Step("Pass the new key", key=NEW),
        Step("expired", after_expiry=True, granted_keys=()),
    ]
    return Case("`encryption_key`", replace(start, key=OLD), steps, shortcut_fails="KMS denies .* on NewKey")


def _subscribe_with_new_tenant(topic):
    """The topic already carries the tenant's events, for the second consumer."""
    start = replace(FAN_OUT, topic=topic, tenants=("acme",), sent_tenants=("acme", "globex"))
    return Case("Add a subscription", start, [Step(tenants=("acme", "globex"))])


def _remove_and_set_batch_size(**fields):
    start = Version(concurrent_records=None, **fields)
    return Case("`batch_size`", start, [Step(batch_size=None)], and_back=True)


CASES = {
    "handler": Case("Change the handler", Version(), [Step(handler="shop.consumer:handle_differently")]),
    "timeout": Case("`timeout`", Version(), [Step(timeout_seconds=600)], and_back=True),
    "retention": Case("`retention`", Version(), [Step(retention_days=7)], and_back=True),
    "one-message": _remove_and_set_batch_size(partners=1),
    "one-message-with-fifo": _remove_and_set_batch_size(fifo=True),
    "upgrade": Case("Upgrade the library", replace(FAN_OUT, release=NEWEST), [Step(release=None)], and_back=True),
    "upgrade-with-10-partners": Case(
        "Upgrade the library", Version(release=NEWEST, partners=10), [Step(release=None, catch_up=True)], and_back=True
    ),
    "second-partner": Case("Add a partner", Version(partners=1), [Step(partners=2)]),
    "second-isolated-partner": Case("Add a partner", Version(partners=1, isolate_tenants=True), [Step(partners=2)]),
    "9-to-12-partners": Case("Add a partner", Version(partners=9), [Step(partners=12)]),
    "remove-partner": Case(
        "or partner",
        Version(partners=2),
        [Step("Stop", stopped_partners=(1,)), Step("remove it", removed_partners=(1,))],
        shortcut_fails="dead-lettered",
    ),
    "remove-first-of-12-partners": Case(
        "or partner",
        Version(partners=12),
        [Step("Stop", stopped_partners=(0,)), Step("remove it", removed_partners=(0,), catch_up=True)],
        shortcut_fails="no rule may deliver",
    ),
    "standard-to-fifo": Case(
        "standard and FIFO",
        Version(),
        [
            Step("Drain", sent_tenants=()),
            Step("`fifo`", fifo=True),
            Step("Restart the publishers", sent_tenants=("acme",)),
        ],
        shortcut_fails="is denied|never applied",
    ),
    "new-subscriber": Case(
        "Add a subscription",
        Version(topic="sns", subscribers=(FIRST,), destination="topic"),
        [Step(consumers=BOTH, subscribers=BOTH)],
    ),
    "existing-pipeline-subscribes": Case(
        "Add a subscription", replace(FAN_OUT, subscribers=(SECOND,)), [Step(subscribers=BOTH)]
    ),
    "wider-subscription": _subscribe_with_new_tenant("sns"),
    "wider-bus-subscription": _subscribe_with_new_tenant("bus"),
    "second-consumer": _second_consumer("sns"),
    "second-consumer-on-bus": _second_consumer("bus"),
    "add-tenant": Case(
        "Add an event type or tenant",
        Version(tenants=("acme",)),
        [Step("Add it", tenants=("acme", "globex")), Step("Start publishing", sent_tenants=("acme", "globex"))],
        shortcut_fails="dead-lettered.*UntrustedReference",
    ),
    "add-event-type": Case(
        "Add an event type or tenant",
        Version(event_types=("Placed",)),
        [Step("Add it", event_types=("Placed", "Paid")), Step("Start publishing", sent_event_types=("Placed", "Paid"))],
        shortcut_fails="dead-lettered.*UnsupportedVersion",
    ),
    "schema": Case(
        "Change a payload's schema",
        Version(event_types=("Placed",)),
        [Step("list both versions", accepted_versions=(1, 2)), Step("`event_version=2`", sent_versions=(1, 2))],
        shortcut_fails="dead-lettered.*UnsupportedVersion",
    ),
    "remove-tenant": Case(
        "Remove an event type, tenant",
        Version(tenants=("acme", "globex"), sent_tenants=("acme", "globex")),
        [Step("Stop", sent_tenants=("acme",)), Step("remove it", tenants=("acme",))],
        shortcut_fails="dead-lettered",
    ),
    "remove-tenant-of-subscription": Case(
        "Remove an event type, tenant",
        replace(FAN_OUT, tenants=("acme", "globex"), sent_tenants=("acme", "globex")),
        [Step("`filters`", filtered_tenants=("acme",)), Step("remove it", tenants=("acme",), filtered_tenants=None)],
        shortcut_fails="dead-lettered.*AccessDenied",
    ),
    "wire-format": Case(
        "`wire_format`",
        Version(),
        [Step("`foreign`", foreign=True), Step("Change it", wire_format="extended-client")],
        shortcut_fails="dead-lettered",
    ),
    "isolate-tenants": Case(
        "`isolate_tenants`",
        Version(),
        [RETRY, Step("Change", isolate_tenants=True)],
        shortcut_fails="dead-lettered.*AccessDenied",
    ),
    "stop-isolating-tenants": Case(
        "`isolate_tenants`",
        Version(isolate_tenants=True),
        [RETRY, Step("Change", isolate_tenants=False)],
        shortcut_fails="dead-lettered.*AccessDenied",
    ),
    "versioning": Case(
        "versioned",
        Version(versioned=False),
        [RETRY, Step("`versioned=True`", versioned=True)],
        shortcut_fails="dead-lettered.*AccessDenied",
    ),
    "add-key": Case(
        "`encryption_key`",
        Version(),
        [Step("Grant", granted_keys=(NEW,)), Step("Pass the new key", "do this in step 2", key=NEW, granted_keys=())],
        shortcut_fails="KMS denies .* on NewKey",
    ),
    "replace-key": _replace_key(Version(isolate_tenants=True)),
    "replace-key-of-routes": _replace_key(Version(partners=1, topic="sns", subscribers=(FIRST,), destination="topic")),
    "remove-key": Case(
        "`encryption_key`",
        Version(key=OLD),
        [
            Step("Grant", "drop the argument in step 1", key=None, granted_keys=(OLD,)),
            Step("expired", after_expiry=True, granted_keys=()),
        ],
        shortcut_fails="KMS denies kms:Decrypt on OldKey",
    ),
}
