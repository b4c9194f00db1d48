"""The handlers of a pipeline that sends reminders to itself."""
