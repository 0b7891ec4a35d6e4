"""The broker settings of the object store, and of the backups in it."""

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
STORE_CA_FILE: Final = "remote.storage.ca.file"
STORE_TIMEOUT: Final = "remote.storage.timeout.ms"
BACKUP_ENABLE: Final = "backup.enable"
BACKUP_INTERVAL: Final = "backup.interval.ms"
BACKUP_FULL_INTERVAL: Final = "backup.full.interval.ms"
BACKUP_RETENTION: Final = "backup.retention.ms"
BACKUP_BUNDLE: Final = "backup.bundle.bytes"
BACKUP_SEGMENT: Final = "backup.segment.bytes"
BACKUP_SETTINGS: Final = (
    BACKUP_ENABLE,
    BACKUP_INTERVAL,
    BACKUP_FULL_INTERVAL,
    BACKUP_RETENTION,
    BACKUP_BUNDLE,
    BACKUP_SEGMENT,
)
"""Any broker may come to coordinate the backup, so only the metadata log can set these."""


def _url(text: str) -> str | None:
    if re.fullmatch(r"/.+|[A-Za-z]:[/\\].+|[a-z][a-z0-9+.-]*://.+", text):
        return None
    return "must be s3://bucket/folder, az://container/folder, gs://bucket/folder, or a directory's full path"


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
BACKUP_ROWS: Final = (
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
)


def is_backed_up(cluster: Mapping[str, str]) -> bool:
    """Return whether the cluster-wide settings switch the backup on."""
    return cluster.get(BACKUP_ENABLE) == "true"


def check_static_backup(given: Mapping[str, str]) -> None:
    """Refuse a backup setting among one node's start-up settings. Raises: ConfigError."""
    for name in BACKUP_SETTINGS:
        if name in given:
            remedy = "run `rafka backup enable` once the cluster is up"
            raise ConfigError(name, given[name], "all nodes must have the same value", remedy)


def store_warnings(given: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each setting of the object store that is set without the store's URL."""
    if STORE_URL not in given:
        for row in STORE_ROWS:
            if row.name in given:
                yield f"{row.name} does nothing: {STORE_URL} is not set"
