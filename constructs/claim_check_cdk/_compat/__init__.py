"""Keeps CDK apps that were written for earlier releases working. Nothing here is public.

The ``former_names`` and ``former_arguments`` modules list what was renamed or removed. The ``hooks`` module makes the
package accept those names and arguments, using the library's import finder and descriptor. The current constructs use
the ``setting`` and ``alarms`` modules directly. The ``shims`` package is imported only when an app uses something
deprecated.
"""
