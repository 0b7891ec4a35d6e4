"""The references to secrets in a node's settings, which are resolved before anything else reads those."""

from collections.abc import Mapping

from rafka.core.config.settings import setting_of
from rafka.core.errors import ConfigError


def with_references_resolved(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the settings as a node takes them. Raises ConfigError, which never shows a resolved value.

    A name that is no setting keeps its reference, because its refusal shows the value.
    """
    if not any(name.startswith("config.providers") for name in settings):
        return dict(settings)
    from rafka.tls.providers import resolved

    found = resolved(settings)
    for name in [name for name, text in found.items() if text != settings[name]]:
        if (setting := setting_of(name)) is None:
            found[name] = settings[name]
            continue
        try:
            setting.parse(found[name])
        except ConfigError:
            why = "what it refers to is no valid value of this setting"
            raise ConfigError(name, setting.shown(settings[name]), why) from None
    return found
