"""Questions about a cluster, as scripts that return plain values. `Admin` and the command line both run them.

A script is a generator that yields requests and receives their responses (`client/script.py`).
"""
