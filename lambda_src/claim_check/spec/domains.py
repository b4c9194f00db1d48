"""Regular expressions for the domains of AWS's endpoints."""

from typing import Final

COMMERCIAL_DOMAIN: Final = r"amazonaws\.com"
SOVEREIGN_DOMAIN: Final = r"amazonaws\.(?:com\.cn|eu)"  # China, and the European Sovereign Cloud
_ISOLATED_DOMAIN: Final = r"c2s\.ic\.gov|sc2s\.sgov\.gov|cloud\.adc-e\.uk|csp\.hci\.ic\.gov"
AWS_DOMAIN: Final = f"(?:{COMMERCIAL_DOMAIN}|{SOVEREIGN_DOMAIN}|{_ISOLATED_DOMAIN})"
