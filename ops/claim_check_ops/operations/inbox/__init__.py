"""Shows inbox rows, skips failed events, and reruns completed events."""
