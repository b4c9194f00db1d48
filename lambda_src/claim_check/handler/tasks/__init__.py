"""Runs async handlers, and keeps a handler from committing before its tasks and futures have finished.

Module            What it does
async_calls       Runs one call of an async handler, and ends its tasks with it. Start here
started_work      Tells the application's tasks from those that a library runs for itself
shared_loop       The event loop that all of a process's messages share
returned_futures  Waits for the futures that a handler returns
forgotten_awaits  Notices a call of an async function that lacks its ``await``
"""
