"""Partner files: uploads to a bucket that a pipeline loads as events (``load_from``). Start at `processor`."""
