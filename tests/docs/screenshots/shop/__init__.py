"""The handlers of the shop that the screenshots show."""
