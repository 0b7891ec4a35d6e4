"""Enforces client quotas on one node. Only `publisher.py` is imported before the first quota is set."""
