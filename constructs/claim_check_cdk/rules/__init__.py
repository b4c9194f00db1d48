"""Checks an app at synthesis. Nothing else in the package imports a rule.

A rule is a function with the decorator `pack.rule`. It reads one record that a construct has written (`base.records`),
and the final templates, after all overrides and aspects (`base.templates`). It yields `findings`.
"""
