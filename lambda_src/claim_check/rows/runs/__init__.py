"""Reads ordinary rows a column at a time, which takes far fewer Python calls than reading them one by one.

A *run* is a group of neighboring rows, from about one block of text. Runs only save time: **a file gives the same
results with runs as without them**, including its errors, its load digest, and the order in which the application's
code is called. ``test_runs.py`` checks that, and three rules keep it true:

- This package only ever accepts. If a row may be invalid, or may not be data, it declines the run, and the row-by-row
  code reads the same rows. That code alone rejects a row or a cell, and explains why.
- Declining a run leaves no trace. In particular, none of the application's code has been called yet.
- The model is still called once for each row in each pass, and a handler's row is created only when it's asked for.

Start with `stretches`.
"""
