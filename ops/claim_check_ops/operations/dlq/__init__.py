"""The ``claim-check dlq`` commands, which inspect, export, redrive, replace, and delete dead-lettered messages.

A redrive takes these steps. Most other commands share the first two:

1. `invocation` opens the consumer's `queue.DeadLetterQueue`.
2. `queue` reads the archive and then the queue, and `events.dead_letters` decodes each message.
3. `planner` decides whether a message is sent, stays, or is obsolete. A dry run ends here.
4. `redrive` sends a copy, and then deletes the original.
5. `report` follows the copy's inbox row until it shows an outcome.

SQS can't show a message without hiding it from other readers, so every command releases what it doesn't delete.

**There are two kinds of dead letter.** The consumer sends a copy, which has a new SQS message ID and carries its
reason, and marks the inbox row ``DEAD_LETTERED``. But after too many receives, SQS moves the message itself. That one
keeps its ID and has no reason, and its row, if it has one, usually looks as if it were waiting for a retry.

Terms::

    source                     Where messages are read: the queue, its archive, or the inbox for a rerun
    window                     A batch of messages that are read together
    sample                     The result of reading the sources once, which counts what it couldn't see
    canary                     The first message of a redrive, which must complete before the others are sent

The commands::

    commands, options          Registration, and the shared options
    inspect_commands           list, show, and export
    redrive_commands           redrive and stop
    repair_commands            replace and delete
    invocation, tenants        Finds the selected messages, and rejects an ID that several tenants use

Reading::

    queue                      The sources
    ingests                    An ingest's messages, which are S3 notifications without inbox rows
    inbox_copies               The copies that inbox rows keep, for when SQS no longer has a message
    bodies                     Drops a message's body to save memory
    listing, file_names        Groups messages by cause, and finds their files
    export                     Writes a message and its payload to a folder

Redriving::

    planner                    What to do with each message
    role, uploads              Whether the consumer may read its payload, and whether its file was uploaded again
    order                      The effect on FIFO groups
    redrive, pace              Sends the messages, at a limited rate
    accounts, report           Counts each message once, and records its outcome
    announcement               The queue tag through which other operators see and stop a redrive

Repairing::

    replacement                Gives an event a new payload
    replacement_checks         What prevents that. replacement_warnings has what doesn't
    replacement_message        The message that carries the new payload
    deletion                   Backs messages up, and deletes them

`views` formats messages. `listing_views`, `redrive_views`, `replacement_views`, and `deletion_views` format the output
of their commands.

Read `queue`, `planner`, and `redrive` first.
"""
