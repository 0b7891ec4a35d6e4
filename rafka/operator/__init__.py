"""The Kubernetes operator, which runs clusters and manages their tenants, topics, users and mirrors.

The operator does no I/O itself. It consists of scripts: generators that yield the steps in `steps.py` to a driver,
which executes them. Start reading at `tasks.py`, which has the reconciliation loops.

Role: administration.
"""
