"""The settings of a mirror, which copies topics from another cluster, its source.

Where the prototype of KIP-1279 has the same setting, its name is used.
"""

import re
from collections.abc import Mapping
from typing import Final

from rafka.core.config.quorum import address_of
from rafka.core.config.security.listeners import PLAINTEXT, PROTOCOLS
from rafka.core.config.setting import ConfigType, Setting, entries, table
from rafka.core.regex.pattern import Pattern, PatternError

SERVERS: Final = "bootstrap.servers"
SOURCE_CLUSTER: Final = "source.cluster.id"
TOPIC_PREFIX: Final = "topic.prefix"
RATE: Final = "bytes.per.second"
COPIES_ACLS: Final = "acls.enable"
COPIES_GROUP_SETTINGS: Final = "group.settings.enable"
COPIES_QUOTAS: Final = "quotas.enable"
COPIED_USERS: Final = "users.include"
POINT_INTERVAL: Final = "consistent.interval.ms"
COPIES_MIRRORED: Final = "mirrored.topics.enable"


def _check_servers(text: str) -> str | None:
    malformed = [address for address in entries(text) if address_of(address) is None]
    return f"{malformed[0]} is not HOST:PORT" if malformed else None


def check_patterns(text: str) -> str | None:
    """Return why a list of regular expressions is not valid, or None."""
    for pattern in entries(text):
        if re.search(r"\{\d+$", pattern):
            return f"a comma ends the pattern {pattern}: write a{{1,3}} as aa?a?, and a{{2,}} as aa+"
        try:
            Pattern(pattern)
        except PatternError as error:
            return f"{pattern} is no regular expression: {error}"
    return None


def _check_prefix(text: str) -> str | None:
    is_valid = re.fullmatch(r"(?!__)[A-Za-z0-9._-]{0,64}", text)
    return None if is_valid else "up to 64 characters of a topic's name, and not __ at the start"


def _patterns(name: str, default: str, text: str) -> Setting:
    return Setting(name, ConfigType.LIST, default, text, check=check_patterns)


LOGIN_SETTINGS: Final = table(
    Setting("security.protocol", ConfigType.STRING, PLAINTEXT, "The source's protocol.", choices=PROTOCOLS),
    Setting(
        "sasl.mechanism",
        ConfigType.STRING,
        None,
        "The mechanism of the login.",
        choices=("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"),
    ),
    Setting("sasl.username", ConfigType.STRING, None, "The user at the source."),
    Setting("sasl.password", ConfigType.PASSWORD, None, "Its password."),
    Setting("ssl.truststore.certificates", ConfigType.PASSWORD, None, "The trusted certificates, as PEM."),
    Setting("ssl.keystore.key", ConfigType.PASSWORD, None, "The mirror's private key, as PEM."),
    Setting("ssl.keystore.certificate.chain", ConfigType.PASSWORD, None, "Its certificates, as PEM."),
    Setting(
        "ssl.endpoint.identification.algorithm", ConfigType.STRING, None, "Empty: names are not checked."
    ),
)
"""The settings of the login at the source.

None names a file, so a mirror needs nothing on the brokers' disks, and cannot make the brokers read one.
"""

MIRROR_SETTINGS: Final = LOGIN_SETTINGS | table(
    Setting(SERVERS, ConfigType.LIST, "", "Brokers of the source.", check=_check_servers),
    Setting(SOURCE_CLUSTER, ConfigType.STRING, "", "The source's cluster id; by default the first one seen."),
    _patterns("topics.include", ".*", "The topics to begin mirroring, as regular expressions."),
    _patterns("topics.exclude", "", "The exceptions to `topics.include`."),
    _patterns("groups.include", ".*", "The groups whose offsets follow."),
    _patterns("groups.exclude", "", "The exceptions to `groups.include`."),
    _patterns("topic.properties.exclude", "", "Further topic settings that do not follow the source."),
    Setting(TOPIC_PREFIX, ConfigType.STRING, "", "Put before each topic's name.", check=_check_prefix),
    Setting(
        COPIES_MIRRORED,
        ConfigType.BOOLEAN,
        None,
        "Whether to begin mirroring topics that the source mirrors itself; by default only without a prefix.",
    ),
    Setting(COPIES_ACLS, ConfigType.BOOLEAN, "false", "Whether the source's ACLs follow."),
    Setting(
        COPIES_GROUP_SETTINGS, ConfigType.BOOLEAN, "true", "Whether the selected groups' settings follow."
    ),
    _patterns(COPIED_USERS, "", "The SCRAM users that follow a Rafka source."),
    _patterns("users.exclude", "", "The exceptions to `users.include`."),
    Setting(COPIES_QUOTAS, ConfigType.BOOLEAN, "false", "Whether the source's quotas follow."),
    Setting(
        "replication.factor",
        ConfigType.SHORT,
        "0",
        "The replicas of new topics; 0: as at the source, but at least the default here and at most all brokers.",
        low=0,
    ),
    Setting(RATE, ConfigType.LONG, "0", "The most that all brokers together fetch; 0: no limit.", low=0),
    Setting(
        "fetch.max.bytes",
        ConfigType.INT,
        str(32 << 20),
        "The most that one broker fetches from another in a round trip.",
        low=1,
        high=64 << 20,
    ),
    Setting(
        "refresh.interval.ms",
        ConfigType.INT,
        "1000",
        "How often topics, partitions and group offsets are compared. Settings and ACLs: a tenth as often.",
        low=50,
    ),
    Setting(
        POINT_INTERVAL,
        ConfigType.INT,
        "5000",
        "How often a Rafka source is asked for a consistent point, for `failover --consistent`; 0: never.",
        low=0,
    ),
)


def wrong_with_mirror(name: str) -> str | None:
    """Return the error in a mirror's name, or None."""
    is_valid = re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}", name)
    return None if is_valid else "A mirror's name has 1 to 64 ASCII letters, digits, '.', '_' or '-'."


def wrong_with_source(own: Mapping[str, str]) -> str | None:
    """Return why a mirror's address and login do not fit together, or None."""
    protocol = own.get("security.protocol", PLAINTEXT)
    if not own.get(SERVERS):
        return f"A mirror needs {SERVERS}."
    for name in LOGIN_SETTINGS:
        prefix = name.partition(".")[0].upper()
        if name in own and prefix in ("SASL", "SSL") and prefix not in protocol.split("_"):
            return f"{protocol} does not use {name}."
        if prefix == "SASL" and prefix in protocol and not own.get(name):
            return f"{protocol} needs {name}."
    return None
