"""Builds in an empty folder. The rest of the configuration is in pyproject.toml.

By default, setuptools reuses ``build/`` and packs everything in it, including the modules of earlier versions.
"""

from tempfile import TemporaryDirectory

from setuptools import setup

with TemporaryDirectory() as folder:
    setup(options={"build": {"build_base": folder}})
