"""The app's stacks.

**Start with ``plain_stack``, which is the one to copy**::

    plain_stack   A producer function, a pipeline, and the table that its handler writes to
    examples      Six more stacks, each of which adds one subject
    settings      Reads one environment's settings from cdk.json
    template      Writes one pipeline's template for Terraform or SAM, when you run `make template`
"""
