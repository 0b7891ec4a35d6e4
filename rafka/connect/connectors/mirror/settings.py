"""The settings of a mirror."""

import re
from collections.abc import Iterable
from datetime import timedelta
from typing import Literal

import attrs

from rafka.client.security.settings import ClientSecurity
from rafka.client.settings import addresses_of
from rafka.connect import Secret, SettingError
from rafka.connect.cluster import ConnectCluster
from rafka.connect.connectors.endpoints import TlsFiles, check_url
from rafka.connect.pipeline.topics import RESERVED
from rafka.connect.settings import check_range
from rafka.core.errors import ConfigError
from rafka.core.record.schema_id import SCHEMAS_TOPIC


@attrs.frozen(kw_only=True)
class MirroredRegistry(TlsFiles):
    """The address and the credentials of one schema registry."""

    url: str
    user: str = ""
    password: Secret | None = None
    token: Secret | None = None

    def __attrs_post_init__(self) -> None:
        check_url("url", self.url)


@attrs.frozen(kw_only=True)
class MirroredSchemas:
    """The setting `schemas`: the registries between which schemas are copied."""

    source: MirroredRegistry
    target: MirroredRegistry


@attrs.frozen(kw_only=True)
class MirrorSettings:
    """The settings of the source `mirror`."""

    bootstrap: str
    """The other cluster's host:port, or several with commas."""
    security: dict[str, str | Secret] = attrs.field(factory=dict)
    """Its TLS and SASL properties, as for any client: { security_protocol = "SSL" }."""
    topics: tuple[str, ...] = (".*",)
    """Regular expressions for the whole names of the topics to copy."""
    exclude: tuple[str, ...] = ("_.*", "connect-.*-offsets")
    """Regular expressions for the topics to skip."""
    groups: tuple[str, ...] = (".*",)
    """Regular expressions for the groups whose offsets are copied."""
    prefix: str = ""
    """Put before the name of each copy."""
    schemas: MirroredSchemas | None = None
    """The registries `source` and `target`, each with `url`, and optionally `ca_file`, `user`, `password` or `token`.
    Copying schemas needs the extra `http`."""
    refresh: timedelta = timedelta(seconds=10)
    """How often it looks for new topics, partitions, settings, positions and schemas."""
    compression: Literal["uncompressed", "gzip", "snappy", "lz4", "zstd"] = "zstd"
    """How the copies' batches are compressed."""
    pad_max: int = 10_000_000
    """The highest first offset of a log that a new copy is advanced to, so that its offsets are the same."""

    def __attrs_post_init__(self) -> None:
        for name, patterns in (("topics", self.topics), ("exclude", self.exclude), ("groups", self.groups)):
            for pattern in patterns:
                try:
                    re.compile(pattern)
                except re.error as error:
                    raise SettingError(name, f'not a regular expression: {error}; any name is ".*"') from None
        if not re.fullmatch(r"[\w.-]{0,100}", self.prefix, re.ASCII):
            raise SettingError("prefix", "expected up to 100 letters, digits, '.', '_' and '-'")
        check_range("pad_max", self.pad_max, 0, 1 << 40)
        try:
            addresses_of(self.bootstrap)
        except ConfigError:
            raise SettingError("bootstrap", "expected host:port") from None
        for name, value in self.security.items():
            if isinstance(value, str) and re.search(r"(password|secret|token|jaas.config|\bkey|_key)$", name):
                raise SettingError(
                    ("security", name), 'a secret does not belong in the file: write { env = "NAME" }'
                )
        try:
            self.cluster()
        except ConfigError as error:
            raise SettingError("security", str(error)) from None

    def cluster(self) -> ConnectCluster:
        """Return the client factory for the source cluster. Raises ConfigError."""
        texts = {
            name: value if isinstance(value, str) else value.reveal() for name, value in self.security.items()
        }
        return ConnectCluster(self.bootstrap, ClientSecurity(texts) if texts else None, "rafka-mirror")

    def wants(self, topic: str) -> bool:
        """Return whether a topic is to be copied. No copy may replace a pipeline's or the target registry's state."""
        copy = self.prefix + topic
        is_own = RESERVED.fullmatch(copy) or (self.schemas is not None and copy == SCHEMAS_TOPIC)
        return not is_own and matches(self.topics, topic) and not matches(self.exclude, topic)


def matches(patterns: Iterable[str], name: str) -> bool:
    """Return whether one of the regular expressions matches the whole name."""
    return any(re.fullmatch(pattern, name) for pattern in patterns)
