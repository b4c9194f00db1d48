"""Keeps the names, arguments, and variables of earlier releases working.

The hooks in `claim_check._former` load these modules on demand.

| To keep this working | Add it to | And hook it up with |
|---|---|---|
| a module, or a name in one | `names` | `forward`, if the module still exists |
| the old path of a moved module | `names.MOVED_MODULES` | nothing |
| a name from a module that was split | `names.SPLIT_MODULES` | `forward` |
| a class member | `members` | `former` |
| an argument | `arguments` | `former` with ``arguments=True``, or `former_arguments` |
| an environment variable | `variables` | `_FORMER_VARIABLES` |
"""
