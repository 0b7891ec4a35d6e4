"""The settings of encryption at rest, and the text form of keys. A key id is `name:fingerprint`."""

from collections.abc import Iterable, Mapping
from typing import Final

from rafka.core.config.setting import ConfigType, Setting, entries

ENCRYPTION_KEY: Final = "encryption.key"
KEY_IDS: Final = "encryption.key.ids"
KEYS: Final = "encryption.keys"
KEY_FILE: Final = "encryption.key.file"
KEY_PROVIDER: Final = "encryption.key.provider"
DEFAULT_KEY: Final = "encryption.default.key"
ALLOW_MISSING: Final = "encryption.allow.missing.keys"
KEY_BYTES: Final = 32
KEYS_MAX: Final = 1000
_NAME_LENGTH_MAX: Final = 64
_LEGAL: Final = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-")


def wrong_with_key_name(name: str) -> str | None:
    """Return the error in a key's name, or None. The length limit keeps a key's 64 digits from passing as a name."""
    if 0 < len(name) < _NAME_LENGTH_MAX and _LEGAL.issuperset(name):
        return None
    return f"A key's name has 1 to {_NAME_LENGTH_MAX - 1} ASCII letters, digits, '.', '_' or '-'"


def parse_keys(lines: Iterable[str], unit: str = "entry") -> dict[str, bytes]:
    """Parse lines of `name=hex`, skipping blank lines and comments. Raises ValueError, which never quotes a key."""
    keys: dict[str, bytes] = {}
    for number, line in enumerate(lines, 1):
        name, equals, digits = (part.strip() for part in line.partition("#")[0].partition("="))
        if not (name or equals):
            continue
        try:
            key = bytes.fromhex(digits)
        except ValueError:
            key = b""
        if len(key) != KEY_BYTES:
            raise ValueError(f"{unit} {number} is not a name, '=' and {2 * KEY_BYTES} hexadecimal digits")
        if name_error := wrong_with_key_name(name):
            raise ValueError(f"{unit} {number} has an invalid name. {name_error}")
        if keys.setdefault(name, key) != key:
            raise ValueError(f"two different keys are named {name}")
        if len(keys) > KEYS_MAX:
            raise ValueError(f"there are more than {KEYS_MAX} keys")
    return keys


def key_lines(keys: Mapping[str, bytes]) -> list[str]:
    """Return the lines that `parse_keys` reads."""
    return [f"{name}={key.hex()}" for name, key in keys.items()]


def key_name(key_id: str) -> str:
    """Return the name in a key id."""
    return key_id.partition(":")[0]


def uses_encryption(given: Mapping[str, str]) -> bool:
    """Whether a node is set up to be in a cluster with encrypted topics."""
    return KEYS in given or given.get(ALLOW_MISSING) == "true"


def _check_keys(text: str) -> str | None:
    try:
        parse_keys(entries(text))
    except ValueError as error:
        return str(error)
    return None


def _check_optional_name(text: str) -> str | None:
    return wrong_with_key_name(text) if text else None


TOPIC_ENCRYPTION_ROWS: Final = (
    Setting(
        ENCRYPTION_KEY,
        ConfigType.STRING,
        "",
        "The name of the key that encrypts new records on disk. It can be changed, but not removed. Rafka only.",
        check=_check_optional_name,
    ),
    Setting(
        KEY_IDS,
        ConfigType.LIST,
        "",
        "The ids of the keys that are needed to read the topic, newest first. The controller maintains "
        "this list. Rafka only.",
    ),
)
ENCRYPTION_ROWS: Final = (
    Setting(KEY_FILE, ConfigType.STRING, None, "The file with the keys of encrypted topics. Rafka only."),
    Setting(
        KEY_PROVIDER,
        ConfigType.STRING,
        None,
        "A Python function, as module:function, that gets keys from a key service. Rafka only.",
    ),
    Setting(
        KEYS,
        ConfigType.PASSWORD,
        None,
        "Keys in the form name=hex,…, in addition to those from the key file and the key provider. Rafka "
        "only.",
        check=_check_keys,
    ),
    Setting(
        DEFAULT_KEY,
        ConfigType.STRING,
        None,
        "The encryption.key that the controller gives to new topics without one. Rafka only.",
        check=wrong_with_key_name,
    ),
    Setting(
        ALLOW_MISSING,
        ConfigType.BOOLEAN,
        "false",
        "Whether the node may run although it lacks the keys of some encrypted topics. Rafka only.",
    ),
)
