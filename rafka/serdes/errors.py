"""Why a value did not become bytes, or bytes a value."""

from rafka.core.errors import RafkaError

ERASED_FIELDS = "erased_fields"
"""The field that lists those whose key is forgotten."""


class Unreadable(ValueError):
    """The bytes are not in the format. Reading them again would fail again."""


class Unwritable(ValueError):
    """The format cannot hold the value."""


class RegistryUnavailable(Exception):
    """The schema registry gave no usable answer. The record is not at fault, so it is never set aside."""


class PersonKeysError(RafkaError):
    """The topic of persons' keys, or the master keys, are not the right ones. Waiting does not help."""


class KeysUnavailable(RegistryUnavailable):
    """The topic of persons' keys cannot be used now. Nor is the record at fault for this."""
