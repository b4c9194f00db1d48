"""What the constructs and the library must agree on: limits, keys, table schemas, wire constants, and variables."""
