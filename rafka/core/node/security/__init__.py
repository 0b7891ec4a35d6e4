"""Connects authentication, quotas, tenants and authorization to a node's requests."""
