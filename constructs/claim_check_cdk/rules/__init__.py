"""Checks the final CloudFormation templates, after all overrides, aspects, injectors, and mixins.

`findings` runs the checks, on the model in `template`. Most are started by `parts`, for each queue, bucket, and table,
or by `settings`, for each function and worker that runs the library.
"""
