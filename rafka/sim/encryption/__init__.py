"""Encryption at rest under faults."""
