"""`rafka bundle`: one archive for a bug report."""
