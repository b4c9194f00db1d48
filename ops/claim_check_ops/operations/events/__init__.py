"""Selects events, and reads what's stored about them: their inbox rows, their dead letters, and where they came from.

Code belongs here if several commands need it to read or describe events. It builds on ``discovery`` and ``shell``.
"""
