"""The audit log under faults."""
