"""Shows whether the deployed components are healthy."""
