"""Object stores: directories, buckets, settings and errors. `bucket.py` and `cloud.py` need the extra `s3`."""
