"""Checks and conversions of the arguments that tests pass. Each raises ConfigError with the expected form."""

from collections.abc import Iterable, Mapping
from numbers import Real

from rafka.core.errors import ConfigError

Data = bytes | str | None
HeaderValues = Mapping[str, Data] | Iterable[tuple[str, Data]]


def need_count(name: str, number: object, least: int) -> None:
    """Require an integer of at least `least`."""
    if type(number) is not int or number < least:
        raise ConfigError(name, repr(number), "impossible", f"a whole number, {least} or more")


def need_timeout(seconds: object) -> None:
    """Require a number as the time limit of a wait."""
    if not isinstance(seconds, Real):
        raise ConfigError("the time limit", repr(seconds), "not a number", "pass seconds, such as 30")


def need_topic_name(topic: object) -> None:
    """Require text as the name of a topic."""
    if not isinstance(topic, str):
        advice = 'pass the topic and the partition as two arguments, as in ("orders", 0)'
        raise ConfigError("topic", f"{topic!r:.60}", "not a name", advice)


def partition_counts(topics: object) -> dict[str, int]:
    """Return topic names with their numbers of partitions."""
    if not isinstance(topics, Mapping):
        wanted = 'names with their numbers of partitions, such as {"orders": 3}'
        raise ConfigError("topics", repr(topics), "not a mapping", wanted)
    for name, partitions in topics.items():
        need_count(f"topics[{name!r}]", partitions, 1)
    return dict(topics)


def setting_text(value: object) -> str:
    """Write the value of a setting as a properties file has it."""
    if isinstance(value, list | tuple):
        return ",".join(map(setting_text, value))
    return str(value).lower() if isinstance(value, bool) else str(value)


def encoded(name: str, data: object) -> bytes | None:
    """Return a key, a value or a header value as bytes. Text is encoded as UTF-8."""
    if isinstance(data, str):
        return data.encode()
    if isinstance(data, bytes | bytearray | memoryview):
        return bytes(data)
    if data is None:
        return None
    hint = "unpack a list of records with *" if isinstance(data, list) else "serialize it first"
    raise ConfigError(name, f"{data!r:.60}", "not bytes, str or None", hint)


def header_pairs(headers: HeaderValues) -> tuple[tuple[str, bytes | None], ...]:
    """Return headers as a record has them."""
    pairs = headers.items() if isinstance(headers, Mapping) else headers
    return tuple((name, encoded(f"headers[{name!r}]", data)) for name, data in pairs)
