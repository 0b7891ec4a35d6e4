"""Why a value did not become bytes, or bytes a value."""


class Unreadable(ValueError):
    """The bytes are not in the format. Reading them again would fail again."""


class Unwritable(ValueError):
    """The format cannot hold the value."""


class RegistryUnavailable(Exception):
    """The schema registry gave no usable answer. The record is not at fault, so it is never set aside."""
