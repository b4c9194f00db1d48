"""The handler of the Ordering guide."""
