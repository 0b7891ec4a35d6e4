"""The native client for asyncio."""

from collections.abc import Sequence
from typing import Unpack

from rafka.client.aio import AsyncioDriver
from rafka.client.drivers.system import SYSTEM, ClientEnvironment
from rafka.native.asynchronous import AsyncNativeClient
from rafka.native.factory import make_native
from rafka.native.settings import NativeClientOptions

__all__ = ["Client"]


class Client(AsyncNativeClient):
    """A client of Rafka's native protocol.

    `servers` is the address of a broker as `host:port`, or several. `rafka.native.settings` has the `options`.
    """

    def __init__(
        self,
        servers: str | Sequence[str],
        *,
        environment: ClientEnvironment = SYSTEM,
        **options: Unpack[NativeClientOptions],
    ) -> None:
        machine = make_native(servers, options, environment)
        super().__init__(machine, AsyncioDriver(machine, environment.now))
