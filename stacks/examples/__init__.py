"""Stacks that each add one subject to ``plain_stack``.

::

    documents_stack   A reconciler, and messages from Amazon's Extended Clients
    wallet_stack      A FIFO pipeline that applies each account's deposits and withdrawals in order
    orders_stack      An outbox that commits an order together with its message
    ingest_stack      Tables that follow the objects in a bucket, through S3 events
    evidence_stack    A topic that delivers each uploaded file to several pipelines and to webhooks
    sales_stack       A pipeline that keeps its inbox in PostgreSQL, and loads the files in a bucket
"""
