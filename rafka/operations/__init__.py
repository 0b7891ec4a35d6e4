"""Administrative operations that take several steps: erasures, restores and promotions.

An operation gathers facts, checks them, and then acts in steps that can be repeated. It prints nothing, and returns
a result with its warnings. It reaches the cluster and the clock only through a `ClusterSession`, so the same code
runs in a command and against simulated brokers. This package is not part of the public API.

Role: administration.
"""
