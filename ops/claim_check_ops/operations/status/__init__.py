"""Reports whether the deployed components are healthy.

Start at `collect.collect_status`. It reads `facts` from AWS, which `checks` turns into findings without reading more.
"""
