"""Patches that run inside the emulator's process.

These modules may import only the standard library. They must not import each other.
"""
