"""`rafka acl`."""
