"""Publishes to a stack in the account of another profile."""

import boto3

from claim_check import Event, Producer

session = boto3.Session(profile_name="staging")
producer = Producer.from_stack("Billing", boto3_session=session)
producer.publish(Event.json({"cents": 900}, event_type="InvoiceFiled", tenant_id="acme", message_id="invoice-7"))
