"""Serves tenants on one node. Only `publisher.py` is imported until the node has a tenant or a listener for one."""
