"""Runs the core on real sockets, files and clocks. Begin with `broker.py`.

Role: broker.
"""
