"""What every construct needs: refusals, findings, records, and tokens."""
