"""Support for the commands, options, JSON keys, and variables of earlier releases. ``--help`` doesn't list them.

Add a renamed or removed option to ``OPTIONS`` or ``SPELLINGS`` in ``options.py``, a renamed JSON key or value to
``_KEYS`` or ``_VALUES`` in ``documents.py``, and a moved module or name to its table in ``modules.py``.
"""
