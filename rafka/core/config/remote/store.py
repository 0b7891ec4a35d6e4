"""The broker settings of the object store, and of the backups in it."""

import copy
import re
from collections.abc import Iterator, Mapping
from typing import Final

from rafka.core.config.setting import ConfigType, Setting
from rafka.core.errors import ConfigError

STORE_URL: Final = "remote.storage.url"
STORE_ENDPOINT: Final = "remote.storage.endpoint"
STORE_REGION: Final = "remote.storage.region"
STORE_ACCESS_KEY: Final = "remote.storage.access.key"
STORE_SECRET_KEY: Final = "remote.storage.secret.key"  # noqa: S105 – a name
STORE_SESSION_TOKEN: Final = "remote.storage.session.token"  # noqa: S105 – a name
STORE_CREDENTIALS_FILE: Final = "remote.storage.credentials.file"
STORE_ROLE: Final = "remote.storage.role"
STORE_TENANT: Final = "remote.storage.role.tenant"
STORE_TOKEN_FILE: Final = "remote.storage.role.token.file"  # noqa: S105 – a name
STORE_TOKEN_ENDPOINT: Final = "remote.storage.role.token.endpoint"  # noqa: S105 – a name
STORE_CHECKSUM: Final = "remote.storage.checksum.enable"
STORE_CA_FILE: Final = "remote.storage.ca.file"
STORE_TIMEOUT: Final = "remote.storage.timeout.ms"
STORE_PREFIX: Final = "remote.storage."
BACKUP_STORE_PREFIX: Final = "backup.storage."
"""Each setting of the object store has a twin with this prefix, for a backup that has a store of its own."""
BACKUP_STORE_URL: Final = "backup.storage.url"
BACKUP_ENABLE: Final = "backup.enable"
BACKUP_INTERVAL: Final = "backup.interval.ms"
BACKUP_FULL_INTERVAL: Final = "backup.full.interval.ms"
BACKUP_RETENTION: Final = "backup.retention.ms"
BACKUP_BUNDLE: Final = "backup.bundle.bytes"
BACKUP_SEGMENT: Final = "backup.segment.bytes"
BACKUP_INCLUDE: Final = "backup.topics.include"
BACKUP_EXCLUDE: Final = "backup.topics.exclude"
BACKUP_SETTINGS: Final = (
    BACKUP_ENABLE,
    BACKUP_INTERVAL,
    BACKUP_FULL_INTERVAL,
    BACKUP_RETENTION,
    BACKUP_BUNDLE,
    BACKUP_SEGMENT,
    BACKUP_INCLUDE,
    BACKUP_EXCLUDE,
)
"""Any broker may come to coordinate the backup, so only the metadata log can set these."""


def _url(text: str) -> str | None:
    if re.fullmatch(r"/.+|[A-Za-z]:[/\\].+|[a-z][a-z0-9+.-]*://.+", text):
        return None
    return "must be s3://bucket/folder, az://container/folder, gs://bucket/folder, or a directory's full path"


def _topic_patterns(text: str) -> str | None:
    from rafka.core.config.remote.mirror import check_patterns  # most nodes never load regular expressions

    return check_patterns(text)


def _backup_twin(row: Setting) -> Setting:
    """Return the setting of the backup's own store that corresponds to a setting of the live store."""
    twin = copy.copy(row)
    twin.name = row.name.replace(STORE_PREFIX, BACKUP_STORE_PREFIX)
    twin.text = (
        f"A separate object store for the backup, in the form of {STORE_URL}. If unset, the backup is in the "
        f"store of {STORE_URL}. Rafka only."
        if row.name == STORE_URL
        else f"Like {row.name}, for the store of {BACKUP_STORE_URL}. Rafka only."
    )
    return twin


STORE_ROWS: Final = (
    Setting(
        STORE_URL,
        ConfigType.STRING,
        None,
        "The object store. Give either a directory, or an s3://, az:// or gs:// URL with a bucket and a "
        "folder. Rafka only.",
        check=_url,
    ),
    Setting(
        STORE_ENDPOINT,
        ConfigType.STRING,
        None,
        "The HTTP endpoint of the object store. If unset, the cloud provider's default endpoint is used. "
        "Rafka only.",
    ),
    Setting(STORE_REGION, ConfigType.STRING, "us-east-1", "The region of an S3 bucket. Rafka only."),
    Setting(
        STORE_ACCESS_KEY,
        ConfigType.STRING,
        None,
        "The id of S3's access key, or the name of Azure's storage account. Rafka only.",
    ),
    Setting(
        STORE_SECRET_KEY,
        ConfigType.PASSWORD,
        None,
        "S3's secret key, Azure's account key, or the JSON key of Google's service account. Rafka only.",
    ),
    Setting(
        STORE_SESSION_TOKEN,
        ConfigType.PASSWORD,
        None,
        "The session token of a temporary S3 key. Rafka only.",
    ),
    Setting(
        STORE_CREDENTIALS_FILE,
        ConfigType.STRING,
        None,
        "A file with S3's keys or session token, in the format of AWS's credentials file. Changes of the file "
        "take effect without a restart. Rafka only.",
    ),
    Setting(
        STORE_ROLE,
        ConfigType.STRING,
        None,
        "The identity to use instead of a secret key: the ARN of an AWS role, or the client id of an Azure "
        "workload identity. Rafka only.",
    ),
    Setting(STORE_TENANT, ConfigType.STRING, None, "The tenant of an Azure workload identity. Rafka only."),
    Setting(
        STORE_TOKEN_FILE,
        ConfigType.STRING,
        None,
        "The file with the identity token that is exchanged for the role's credentials. Rafka only.",
    ),
    Setting(
        STORE_TOKEN_ENDPOINT,
        ConfigType.STRING,
        None,
        "The HTTPS URL of AWS's token service (STS), or of Azure's authority host. If unset, the cloud "
        "provider's default is used. Rafka only.",
    ),
    Setting(
        STORE_CHECKSUM,
        ConfigType.BOOLEAN,
        "true",
        "Whether uploads to S3 carry a SHA-256 checksum, which Object Lock requires. Rafka only.",
    ),
    Setting(
        STORE_CA_FILE,
        ConfigType.STRING,
        None,
        "A PEM file with an additional CA to trust for the object store. Rafka only.",
    ),
    Setting(
        STORE_TIMEOUT,
        ConfigType.INT,
        "30000",
        "How long one request to the store may take. Rafka only.",
        low=100,
    ),
)
BACKUP_STORE_ROWS: Final = tuple(map(_backup_twin, STORE_ROWS))
BACKUP_ROWS: Final = (
    *BACKUP_STORE_ROWS,
    Setting(
        BACKUP_ENABLE,
        ConfigType.BOOLEAN,
        "false",
        "Whether the cluster is backed up to the object store. Rafka only.",
        dynamic=True,
    ),
    Setting(
        BACKUP_INTERVAL,
        ConfigType.LONG,
        "10000",
        "The time between two restore points. Rafka only.",
        low=100,
        dynamic=True,
    ),
    Setting(
        BACKUP_FULL_INTERVAL,
        ConfigType.LONG,
        "86400000",
        "How often a new full backup is made, so that older backups can expire. Rafka only.",
        low=1000,
        dynamic=True,
    ),
    Setting(
        BACKUP_RETENTION,
        ConfigType.LONG,
        "604800000",
        "The minimum time for which restore points are kept. Rafka only.",
        low=1000,
        dynamic=True,
    ),
    Setting(
        BACKUP_BUNDLE,
        ConfigType.INT,
        str(16 << 20),
        "The size of the objects that a backup uploads. A broker holds up to eight of them in memory. "
        "Rafka only.",
        low=1,
        high=256 << 20,
        dynamic=True,
    ),
    Setting(
        BACKUP_SEGMENT,
        ConfigType.LONG,
        "0",
        "Each time a partition that is not tiered has grown by this many bytes, the backup stores the new "
        "records in the format of tiered topics. A restored cluster can serve such records without "
        "downloading them first. 0 turns this off. Rafka only.",
        low=0,
        dynamic=True,
    ),
    Setting(
        BACKUP_INCLUDE,
        ConfigType.LIST,
        ".*",
        "Regular expressions for the topics whose records are backed up. Other topics are restored without "
        "records. The brokers' own topics and the schemas are always backed up. Rafka only.",
        check=_topic_patterns,
        dynamic=True,
    ),
    Setting(
        BACKUP_EXCLUDE,
        ConfigType.LIST,
        "",
        f"Regular expressions for the topics whose records are not backed up, even if {BACKUP_INCLUDE} "
        "matches them. Rafka only.",
        check=_topic_patterns,
        dynamic=True,
    ),
)


def is_backed_up(cluster: Mapping[str, str]) -> bool:
    """Return whether the cluster-wide settings switch the backup on."""
    return cluster.get(BACKUP_ENABLE) == "true"


def chooses_topics(cluster: Mapping[str, str]) -> bool:
    """Return whether the cluster-wide settings say which topics are backed up."""
    return BACKUP_INCLUDE in cluster or BACKUP_EXCLUDE in cluster


def backup_url_setting(given: Mapping[str, str]) -> str:
    """Return the name of the setting that has the URL of the store with a node's backup."""
    return BACKUP_STORE_URL if BACKUP_STORE_URL in given else STORE_URL


def backup_store_settings(given: Mapping[str, str]) -> dict[str, str]:
    """Return the settings of the store that holds a node's backup, under the names of `STORE_ROWS`.

    A separate store inherits nothing from the live one, so that no key is ever sent to the other's endpoint.
    """
    given_rows = BACKUP_STORE_ROWS if BACKUP_STORE_URL in given else STORE_ROWS
    return {
        row.name: given[given_row.name]
        for row, given_row in zip(STORE_ROWS, given_rows, strict=True)
        if given_row.name in given
    }


def check_static_backup(given: Mapping[str, str]) -> None:
    """Refuse a backup setting among one node's start-up settings. Raises: ConfigError."""
    for name in BACKUP_SETTINGS:
        if name in given:
            remedy = "run `rafka backup enable` once the cluster is up"
            raise ConfigError(name, given[name], "all nodes must have the same value", remedy)


def store_warnings(given: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each setting of the object store that is set without the store's URL."""
    for url, rows in ((STORE_URL, STORE_ROWS), (BACKUP_STORE_URL, BACKUP_STORE_ROWS)):
        if url not in given:
            yield from (f"{row.name} does nothing: {url} is not set" for row in rows if row.name in given)
    if BACKUP_STORE_URL in given and STORE_URL not in given:
        yield f"{BACKUP_STORE_URL} does nothing without {STORE_URL}: give the only store as {STORE_URL}"
