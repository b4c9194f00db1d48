"""Reads CSV and JSON Lines files as validated rows. Start with `reader`, which `Message.rows` imports on demand."""
