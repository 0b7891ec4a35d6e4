"""Avro, Protobuf and JSON Schema in a pipeline's topics, by `rafka.serdes`."""

from importlib import import_module
from typing import Any, Literal
from urllib.parse import quote

import attrs

from rafka.connect.errors import FatalError, RejectedRecord, RetriableError, SettingError
from rafka.connect.records import from_json
from rafka.core.config.security.secret import Secret
from rafka.serdes.errors import RegistryUnavailable, Unreadable, Unwritable

PATIENCE_S = 2.0
"""The worker does the rest of the waiting, where it shows in the status."""


@attrs.frozen(kw_only=True)
class RegistrySettings:
    url: str
    user: str | None = None
    password: Secret | None = None
    token: Secret | None = None

    def __attrs_post_init__(self) -> None:
        if not self.url.startswith(("http://", "https://")) or "@" in self.url:
            raise SettingError("url", "expected http://… or https://…, without a user or a password in it")
        try:
            import_module("rafka.serdes.registry")
        except ModuleNotFoundError as error:
            from rafka.hosting.extras import missing_extra

            raise SettingError("url", missing_extra(error, "streams", "schemas")) from error


def check_registry(registry: RegistrySettings | None, *formats: str | None) -> None:
    """Raise SettingError unless a registry and its format are named together."""
    if (registry is None) == ("registry" in formats):
        raise SettingError("registry", 'this setting and the format "registry" go together')


class RegistryFormat:
    """Only a record's own fault rejects it: a registry that is away is waited for, and a missing subject is fatal."""

    def __init__(self, settings: RegistrySettings) -> None:
        from rafka.serdes.registry import SchemaRegistry

        url, token = settings.url, settings.token.reveal() if settings.token else ""
        if settings.user is not None:
            password = settings.password.reveal() if settings.password else ""
            url = url.replace("://", f"://{quote(settings.user, safe='')}:{quote(password, safe='')}@", 1)
        self._serde = SchemaRegistry(url, token=token, patience_s=PATIENCE_S).any_format()

    def read(self, data: bytes) -> Any:
        try:
            return self._serde.decode(data)
        except Unreadable as error:
            raise RejectedRecord(str(error)) from error
        except RegistryUnavailable as error:
            raise RetriableError(str(error)) from error

    def write(self, content: object, topic: str, part: Literal["key", "value"]) -> bytes:
        if isinstance(content, bytes):
            content = from_json(content) if part == "value" else content.decode(errors="replace")
        try:
            return self._serde.encoder(topic, part)(content)
        except Unwritable as error:
            is_subject = str(error).startswith("the registry refuses")
            raise (FatalError if is_subject else RejectedRecord)(str(error)) from error
        except RegistryUnavailable as error:
            raise RetriableError(str(error)) from error
