"""Finds what's deployed, and reads its settings.

Code belongs here if several commands need it to learn about stacks, functions, workers, or routes, but not about single
events. It builds on ``shell``. `inventory` lists the functions and workers, and `deployments` picks the one to act on.
"""
