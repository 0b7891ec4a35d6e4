"""A single test broker."""

import os
from collections.abc import Mapping
from functools import partial

from rafka.core.effects import Note
from rafka.hosting.ports import HOST, steady_port, steady_ports
from rafka.testing.deployment import Deployment
from rafka.testing.native_ports import NativePorts, native_ports
from rafka.testing.runner import Runner, need_process


class Broker(Deployment):
    """A test broker that runs in a thread of this process."""

    def __init__(
        self,
        topics: Mapping[str, int],
        settings: Mapping[str, object],
        port: int,
        data_dir: str | os.PathLike[str] | None,
        driver: str,
        secure: bool = False,
        native: bool = False,
    ) -> None:
        super().__init__(topics, settings, data_dir, driver, secure)
        self.port = port
        self._native = NativePorts(steady_ports(2)) if native else None
        self.notes: list[Note] = []
        """The broker's log output, newest last."""
        self._runner: Runner | None = None

    @property
    def native(self) -> str:
        """The address of the native protocol."""
        return native_ports(self._native).address

    @property
    def websocket(self) -> str:
        """The URL of the native protocol inside a WebSocket."""
        return native_ports(self._native).url(is_secure=self._is_secure)

    def stop(self) -> None:
        """Shut down cleanly, as on SIGTERM. Raises the exception that ended the broker's thread, if one did."""
        need_process(self._pid)
        runner, self._runner = self._runner, None
        if runner is not None:
            runner.stop()

    def kill(self) -> None:
        """End abruptly, as on SIGKILL. The next start recovers the logs."""
        need_process(self._pid)
        runner, self._runner = self._runner, None
        if runner is not None:
            runner.kill()

    def _launch(self) -> None:
        if self._runner is not None:
            return
        listener = f"{self._protocol}://{HOST}:{self.port or steady_port()}"
        settings = self._node_settings({"listeners": listener, **self._settings})
        settings = settings if self._native is None else self._native.added_to(settings)
        notes = partial(self._note, self.notes, settings.listeners[0].port)
        self._runner = Runner(settings, self.data_dir, self._driver, self._clock, notes, self._wrap)
        self._runner.wait_until_serving()
        self.port = self._runner.port
        self.bootstrap = f"{HOST}:{self.port}"

    def _runners(self) -> list[Runner]:
        return [] if self._runner is None else [self._runner]

    def _replication_factor(self) -> int:
        return 1


def broker(
    *,
    topics: Mapping[str, int] | None = None,
    settings: Mapping[str, object] | None = None,
    port: int = 0,
    data_dir: str | os.PathLike[str] | None = None,
    driver: str = "auto",
    secure: bool = False,
    native: bool = False,
) -> Broker:
    """Return a broker, which `with` or `start()` starts.

    topics    The topics to create, with their numbers of partitions.
    settings  Broker settings, by Kafka's names.
    port      The client port. 0 picks a free one.
    data_dir  A directory that is kept afterwards. The default is a temporary one.
    driver    The I/O driver, as for `rafka run --driver`.
    secure    Use TLS, SCRAM and ACLs, as `rafka run --secure` does. Clients then need `client_settings()`.
    native    Also listen for Rafka's native protocol, at the broker's `native` and `websocket` addresses.
    """
    return Broker(topics or {}, settings or {}, port, data_dir, driver, secure, native)
