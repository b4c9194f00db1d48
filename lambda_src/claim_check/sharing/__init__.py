"""What the messages in one process share: memory, temporary storage, file paths, and turns after a conflict."""
