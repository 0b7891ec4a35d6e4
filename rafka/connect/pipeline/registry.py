"""The setting `registry` of a topic source or sink: the schema registry for Avro, Protobuf and JSON Schema."""

from importlib import import_module
from urllib.parse import quote

import attrs

from rafka.connect.errors import SettingError
from rafka.core.config.security.secret import Secret

REGISTRY_FORMATS = ("registry", "avro", "json-schema")


@attrs.frozen(kw_only=True)
class RegistrySettings:
    """The address of a schema registry, and the credentials for it."""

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

    def address(self) -> str:
        """Return the URL with the login in it."""
        if self.user is None:
            return self.url
        password = self.password.reveal() if self.password else ""
        return self.url.replace("://", f"://{quote(self.user, safe='')}:{quote(password, safe='')}@", 1)


def check_registry(registry: RegistrySettings | None, *formats: str | None) -> None:
    """Raise SettingError unless a registry and one of its formats are named together."""
    uses_registry = any(format_name in REGISTRY_FORMATS for format_name in formats)
    if uses_registry != (registry is not None):
        raise SettingError(
            "registry", 'this setting and the format "registry", "avro" or "json-schema" go together'
        )
