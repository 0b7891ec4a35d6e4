"""Object stores: directories, buckets, settings and errors. `bucket.py` and `cloud.py` need the extra `s3`.

The names below are all that the author of a plug-in for a store needs.
"""

from rafka.core.events import Entry
from rafka.core.store.failures import StoreFailure
from rafka.objects.errors import ObjectStoreRefusal, StoreRequestError

__all__ = ["Entry", "ObjectStoreRefusal", "StoreFailure", "StoreRequestError"]
