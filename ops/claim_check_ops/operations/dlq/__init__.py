"""Lists, exports, redrives, replaces, and deletes dead-lettered messages. Start at `queue`, and then read `redrive`.

The modules that decide, such as `planner`, report codes and facts. `wording` has the sentence for each code.

A redrive takes its messages from `sources`. To read dead letters from another operation, call
`queue.DeadLetterQueue.sample`. SQS can't show a message without hiding it from other readers, so every read releases
what it doesn't delete.

**There are two kinds of dead letter.** The consumer sends a copy, which has a new SQS message ID and carries its
reason, and marks the inbox row ``DEAD_LETTERED``. But after too many receives, SQS moves the message itself. That one
keeps its ID and has no reason, and its row, if it has one, usually looks as if it were waiting for a retry.
"""
