"""Reports whether the deployed components are healthy.

Start at `collect.collect_status`. For each deployed component, `components` reads `facts` from AWS, which `checks`
turns into findings without reading more. `postgres` and `leftovers` look for faults that belong to no component.
"""
