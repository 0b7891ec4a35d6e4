"""Diskless topics: tiered topics whose newest records are made durable by the object store instead of by replicas."""
