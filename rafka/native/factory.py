"""The constructor of the machine from keyword settings."""

from collections.abc import Mapping, Sequence

from rafka.client.drivers.system import SYSTEM, ClientEnvironment
from rafka.client.settings import settings_from
from rafka.core.errors import ConfigError
from rafka.native.machine.client import NativeMachine
from rafka.native.settings import NativeClientOptions, NativeClientSettings


def make_native(
    servers: str | Sequence[str], options: Mapping[str, object], environment: ClientEnvironment = SYSTEM
) -> NativeMachine:
    """Make a client's machine. Raises ConfigError."""
    settings, native = settings_from(
        NativeClientSettings, NativeClientOptions.__annotations__, servers, options
    )
    if isinstance(native.trusted_keys, str | Mapping):
        raise ConfigError(
            "trusted_keys", "…", "not a collection of keys", "pass a list or a set of keys in hex"
        )
    return NativeMachine(settings, native, environment.entropy)
