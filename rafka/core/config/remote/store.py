"""The broker settings of the object store."""

import re
from collections.abc import Iterator, Mapping
from typing import Final

from rafka.core.config.setting import ConfigType, Setting

STORE_URL: Final = "remote.storage.url"
STORE_ENDPOINT: Final = "remote.storage.endpoint"
STORE_REGION: Final = "remote.storage.region"
STORE_ACCESS_KEY: Final = "remote.storage.access.key"
STORE_SECRET_KEY: Final = "remote.storage.secret.key"  # noqa: S105 – a name
STORE_SESSION_TOKEN: Final = "remote.storage.session.token"  # noqa: S105 – a name
STORE_CA_FILE: Final = "remote.storage.ca.file"
STORE_TIMEOUT: Final = "remote.storage.timeout.ms"


def _url(text: str) -> str | None:
    if re.fullmatch(r"/.+|[A-Za-z]:[/\\].+|[a-z][a-z0-9+.-]*://.+", text):
        return None
    return "must be s3://bucket/folder, az://container/folder, gs://bucket/folder, or a directory's full path"


STORE_ROWS: Final = (
    Setting(
        STORE_URL,
        ConfigType.STRING,
        None,
        "The object store: s3://, az:// or gs:// with a bucket and a folder, or a directory. Rafka's own.",
        check=_url,
    ),
    Setting(
        STORE_ENDPOINT,
        ConfigType.STRING,
        None,
        "The HTTP address of the store; unset: that of its cloud. Rafka's own.",
    ),
    Setting(STORE_REGION, ConfigType.STRING, "us-east-1", "The region of an S3 bucket. Rafka's own."),
    Setting(
        STORE_ACCESS_KEY,
        ConfigType.STRING,
        None,
        "The id of S3's access key, or the name of Azure's storage account. Rafka's own.",
    ),
    Setting(
        STORE_SECRET_KEY,
        ConfigType.PASSWORD,
        None,
        "S3's secret key, Azure's account key, or the JSON key of Google's service account. Rafka's own.",
    ),
    Setting(
        STORE_SESSION_TOKEN,
        ConfigType.PASSWORD,
        None,
        "The session token of a temporary S3 key. Rafka's own.",
    ),
    Setting(
        STORE_CA_FILE,
        ConfigType.STRING,
        None,
        "A PEM file with one more authority to trust at the store. Rafka's own.",
    ),
    Setting(
        STORE_TIMEOUT,
        ConfigType.INT,
        "30000",
        "How long one request to the store may take. Rafka's own.",
        low=100,
    ),
)


def store_warnings(given: Mapping[str, str]) -> Iterator[str]:
    """Yield a sentence for each setting of a store that is not there."""
    if STORE_URL not in given:
        for row in STORE_ROWS:
            if row.name in given:
                yield f"{row.name} does nothing: {STORE_URL} is not set"
