"""Writes an application's values and models as JSON or DynamoDB items, and checks that they arrive as they were sent.

Four rules hold for models, and any new case belongs under one of them:

1. Writing drops nothing: no subclass's field, and no unloaded column.
2. If its class names the event, a model reads back with the same classes and the same given values. What pydantic never
   validated may be tidied once: a ``"7"`` that was assigned to an ``int`` field may arrive as 7.
3. ``event_type=`` skips that read-back, and is the only way to.
4. A receiver refuses a mistake in its classes when it loads. It gets no new check on each message, so waiting messages
   are safe.

These can arrive changed without an error:

- A flag or a code that a plain dataclass converts, as from ``"Y"`` in ``__post_init__``.
- A value whose JSON fits two members of a union, such as a ``date`` in ``str | date``.
- A value that JSON lacks, such as ``inf``, a `Decimal`, a time, or a model, in an untyped field or dict.
- An excluded field, a subclass without new fields, and one in a generic class whose handler names only its base.
- Whatever the model's own serializers or ``model_dump`` add, round, or leave out, or its ``==`` ignores.

A model that can't read its own JSON is still sent, because its handler may read another class.

To support a new kind of field, add it to the generators in ``tests/unit/serialization``, which test these rules. Then
teach `values` to write it, or `model_schemas` to look inside it. It's read back until `plain_models` lists it as safe.

Writing (rule 1):

- `json_encoding` writes a document, with the same bytes each time. Start here.
- `values` converts one value, such as a UUID or a model, to plain types, and runs the next three checks.
- `model_subclasses` lists the classes in a model, and finds a subclass's field that pydantic would drop.
- `unloaded_rows` finds a SQLModel row that lacks a column.
- `model_sets` finds a set, whose order differs between processes.

Reading back (rules 2 and 3):

- `round_trips` reads a model's JSON, and decides whether a change is harmful.
- `plain_models` recognizes a model that can't change.
- `model_changes` lists the differences between what was sent and what was read.

Receiving (rule 4), for `claim_check.payloads.model_parsing` and `claim_check.rows`:

- `model_checks` refuses a class that pydantic would misread.
- `model_unions` checks pydantic's choice from a union of models.
- `lost_values` rejects a document that has lost a value in parsing.

Shared:

- `models` recognizes a model, and names its event type.
- `refusals` makes a rejected event fail its transaction.
- `model_schemas` and `nested` walk through pydantic's schemas, for writing and for parsing.
"""
