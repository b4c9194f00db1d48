"""Implements `tx.load`. Start at `loads`. A handler that has no load never imports this package.

A load calls a function for each batch, because the library can't safely commit partway through a handler's own loop:
variables, generators, and tasks can carry items from one iteration to the next. When a function returns, its batch is
definitely finished. By default, the first batch holds one item, because only a real call shows how long an item takes
and how many writes it makes.

There's no argument to skip items, because only the handler knows which errors mean that an item is bad. The library's
part is to lose no good row, so it splits a failed batch until the bad item is alone.

A paused load keeps its message. Sending a new one would save receives, but the load would lose its place in a FIFO
group, and the message's retention period would restart. With a much higher ``maxReceiveCount``, messages would expire
in the queue whenever a function couldn't start.
"""
