"""All that a handler touches: its `Message`, its ``tx``, and how it is called.

Start at `calling`. Then read `unit_of_work`, which is the library's side of a ``tx``. The guards against a lost or
repeated write are in `tasks`, `orms`, `decorated_writes`, and `savepoints`. Each opens with a program that it catches.
"""
