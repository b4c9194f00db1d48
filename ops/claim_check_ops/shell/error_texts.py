"""Until its users import these from `text`."""

from claim_check_ops.shell.text import common_text, without_fix

__all__ = ["common_text", "without_fix"]
