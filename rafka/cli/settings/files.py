"""A settings file, in Java's properties syntax or TOML, as flat names and text.

A name that ends in .properties or .toml decides the syntax. Any other file is TOML if it can be read as such.
"""

import re
from collections.abc import Callable, Iterator, Mapping

from rafka.core.errors import ConfigError, RafkaError

BYTES_MAX = 1 << 20


def read_config(path: str, option: str = "--config") -> dict[str, str]:
    """Read a settings file. Raises ConfigError when it cannot be read or understood."""
    try:
        with open(path, "rb") as file:  # noqa: PTH123 – pathlib costs a start some milliseconds
            data = file.read(BYTES_MAX + 1)
    except OSError as error:
        raise ConfigError(option, path, error.strerror or "cannot be read") from error
    if len(data) > BYTES_MAX:
        raise ConfigError(option, path, "is larger than 1 MiB, the limit for a settings file")
    suffix = path.rpartition(".")[2].lower()
    try:
        return _parse(_text_of(data, suffix), suffix)
    except (ValueError, RafkaError) as error:
        raise ConfigError(option, path, str(error)) from error


def warn_of_references(settings: Mapping[str, str], warn: Callable[[str], None]) -> None:
    """Name the settings whose references have no provider."""
    if any("${" in text for text in settings.values()):
        from rafka.tls.providers import stray_references

        for sentence in stray_references(settings):
            warn(sentence)


def _text_of(data: bytes, suffix: str) -> str:
    from rafka.formats.encoding import MARK, EncodingError, decode

    try:
        text = decode(data)
    except EncodingError:
        if suffix != "properties" or b"\0" in data:
            raise
        text = data.decode("latin-1")  # Java's own encoding for properties
    if "\0" in text:
        raise ValueError("is not a text file")
    return text.replace("\r\n", "\n").replace("\r", "\n").replace(f"\n{MARK}", "\n")


def _parse(text: str, suffix: str) -> dict[str, str]:
    """Read either syntax. Quotes and brackets mean TOML: as properties they would become part of the values."""
    from rafka.core.config.properties import read_properties

    lines = [
        line.strip() for line in re.split(r"(?<!\\)\n", text) if not line.lstrip().startswith(("#", "!"))
    ]
    has_toml = any(
        line.startswith("[") or line.partition("=")[2].lstrip().startswith(('"', "'")) for line in lines
    )
    if suffix != "properties" or has_toml:
        import tomllib

        try:
            return dict(flatten(tomllib.loads(text), ""))
        except (ValueError, RecursionError) as error:
            if suffix == "toml" or (has_toml and suffix != "properties"):
                raise ValueError(
                    f"is not TOML: {error}; a file in Kafka's syntax is named *.properties"
                ) from None
    properties = read_properties(text)
    for name, value in properties.items():
        if value.startswith(('"', "'")):
            raise ValueError(
                f"the value of {name} is quoted: remove the quotes, or write all of the file as TOML; "
                "a line ends with \\ if its value continues on the next"
            )
    return properties


def flatten(tree: Mapping[str, object], prefix: str) -> Iterator[tuple[str, str]]:
    """Yield the leaves of nested tables as dotted names and text. Lists are joined by commas, and booleans are
    lowercase.
    """
    for name, leaf in tree.items():
        if isinstance(leaf, dict):
            yield from flatten(leaf, f"{prefix}{name}.")
        elif isinstance(leaf, list):
            yield prefix + name, ",".join(map(as_text, leaf))
        else:
            yield prefix + name, as_text(leaf)


def as_text(leaf: object) -> str:
    """Write a TOML scalar the way Kafka's properties files do."""
    return str(leaf).lower() if isinstance(leaf, bool) else str(leaf)
