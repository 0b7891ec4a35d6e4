"""`rafka quota`."""
