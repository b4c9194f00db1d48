"""Scripts and patches that run in the emulator's processes. Start at `launcher`, which applies the patches.

The emulator's environment has only the standard library, boto3, and MiniStack, so these modules can't import the rest
of the project. The scripts run without this folder on ``sys.path``, where its modules could hide a function's own.
"""
