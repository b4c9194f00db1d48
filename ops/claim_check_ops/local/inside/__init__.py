"""Patches that run inside the emulator's process. `claim_check_ops.local.server` applies them.

These modules may import only the standard library. They must not import each other.
"""
