"""The references to secrets in a node's settings, which are resolved before anything else reads those."""

import re
from collections.abc import Iterator, Mapping

from rafka.core.config.settings import SECRETS, setting_of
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


def exposed_secrets(settings: Mapping[str, str], found: Mapping[str, str]) -> Iterator[str]:
    """Yield a sentence for each setting that is shown in plain and refers to what is named like a secret."""
    for name, text in found.items():
        setting = setting_of(name)
        if text == settings[name] or setting is None or setting.is_secret:
            continue
        keys = re.findall(r":([^{}:]*)\}", settings[name].lower())
        if any(part in key for key in keys for part in (*SECRETS, "token", "credential")):
            yield f"{name} seems to refer to a secret, but is no password: its value is described and recorded in plain"
