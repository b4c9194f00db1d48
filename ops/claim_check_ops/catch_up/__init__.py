"""``claim-check catch-up``, which enqueues the files in a drop location whose S3 notifications never arrived."""
