"""The errors of an object store, distinguished by what the caller should do about them."""

from rafka.core.errors import RafkaError
from rafka.core.store.failures import StoreFailure


class BucketSettingError(RafkaError):
    """A setting of a bucket is wrong. `name` is its field in `BucketSettings`. The message never quotes a value."""

    def __init__(self, name: str, problem: str) -> None:
        super().__init__(f"{name}: {problem}")
        self.name, self.problem = name, problem


class ObjectStoreRefusal(RafkaError):
    """Another attempt would fail too. A person must act, and the message says how."""


class ObjectStoreUnavailable(RafkaError):
    """Another attempt may succeed. A write that fails with this error may have been stored nevertheless."""


class StoreRequestError(RafkaError):
    """A request to an `ObjectStore` failed. The message never quotes a key."""

    def __init__(self, failure: StoreFailure, text: str) -> None:
        super().__init__(text)
        self.failure = failure
