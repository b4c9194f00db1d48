"""Publishes to a stack in the account of another profile.

Without a session, ``from_environment`` uses the credentials and Region that the library first found in the environment.
``from_stack`` uses boto3's default session if your program has set one up, and otherwise the current environment.

To assume a role, define a profile in ``~/.aws/config``. boto3 then renews its credentials, whereas keys that you copy
from ``assume_role`` expire::

    [profile staging]
    role_arn = arn:aws:iam::444455556666:role/Publisher
    source_profile = default
    region = eu-west-1
"""

import boto3

from claim_check import Event, Producer

session = boto3.Session(profile_name="staging")
producer = Producer.from_stack("Billing", boto3_session=session)
producer.publish(Event.json({"cents": 900}, event_type="InvoiceFiled", tenant_id="acme", message_id="invoice-7"))
