"""The native listener of a simulated broker."""

from collections.abc import Mapping
from typing import Final

NATIVE_PORT: Final = 7993


def with_native_listener(pairs: Mapping[str, str], address: str) -> dict[str, str]:
    """Return a broker's settings with one more listener, which speaks the native protocol."""
    protocols = pairs.get("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT")
    return {
        **pairs,
        "listeners": f"{pairs['listeners']},NATIVE://{address}:{NATIVE_PORT}",
        "listener.security.protocol.map": f"{protocols},NATIVE:PLAINTEXT",
        "native.listeners": "NATIVE",
    }
