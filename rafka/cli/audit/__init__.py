"""`rafka audit`."""
