"""Object stores: buckets, their settings and their errors. `bucket.py` needs the extra `s3`."""
