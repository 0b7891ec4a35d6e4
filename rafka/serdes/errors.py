"""The errors of serializing and deserializing keys and values."""

from rafka.core.errors import RafkaError

ERASED_FIELDS = "erased_fields"
"""The name of the field, added to a decoded value, that lists the encrypted fields whose key was deleted."""


class Unreadable(ValueError):
    """The bytes are not in the format. Reading them again would fail again."""


class Unwritable(ValueError):
    """The format cannot hold the value."""


class RegistryUnavailable(Exception):
    """The schema registry gave no usable answer. The record is not at fault, so it is never set aside."""


class PersonKeysError(RafkaError):
    """The topic of per-person encryption keys, or the master keys, are not the right ones. Retrying does not help."""


class KeysUnavailable(RegistryUnavailable):
    """The topic of per-person encryption keys cannot be used at the moment. The record is not at fault."""
