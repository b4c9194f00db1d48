"""Publishes events: puts each payload inline or in S3, and sends its message. Start with `producer`."""
