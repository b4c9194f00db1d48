"""Grants and resource policies for AWS services and other accounts. Other grants are with the resource."""
