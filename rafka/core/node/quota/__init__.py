"""Enforces client quotas on one node. The package is not imported before the first quota is set."""
