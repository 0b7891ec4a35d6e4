"""Disks that hang, under simulation."""
