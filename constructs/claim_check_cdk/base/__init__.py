"""What every construct needs: refusals, findings, records, tokens, and the differences between CDK versions."""
