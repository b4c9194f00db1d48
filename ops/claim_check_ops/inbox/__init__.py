"""Shows inbox rows, skips failed events, and has completed events processed again."""
