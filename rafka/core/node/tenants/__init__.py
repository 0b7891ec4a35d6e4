"""Serves tenants, which are isolated namespaces in the cluster, on one node. `manager.py` connects the parts."""
