"""Client quotas under faults."""
