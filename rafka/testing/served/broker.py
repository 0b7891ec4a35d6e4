"""The broker of `rafka run --testing`: the one of `rafka.testing`, in a process of its own, with controls over HTTP."""

import re
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress

from rafka.core.config.quorum import EVERYWHERE
from rafka.core.config.security.authorization import AUTHORIZER
from rafka.core.config.security.encryption import uses_encryption
from rafka.core.config.settings import Settings
from rafka.core.effects import Note
from rafka.core.errors import RafkaError
from rafka.formats.address import join_address
from rafka.hosting.http_server import HttpServer
from rafka.hosting.ports import HOST, steady_port
from rafka.io.broker import UNAUTHENTICATED
from rafka.io.log_output import LogOutput
from rafka.io.signals import handled_signals
from rafka.testing.served.controls import HttpControls, refusal_reply
from rafka.testing.standalone import Broker

LOCAL = (HOST, "localhost")
LOOK_S = 0.5
"""The interval at which `serve` checks whether the broker's thread has ended."""


class ServedBroker(Broker):
    """A test broker that runs until a signal and is controlled over HTTP. The constructor raises RafkaError.

    A `data_dir` of None means a temporary directory. Log output goes to `output`, and is not kept in `notes`.
    """

    def __init__(self, settings: Settings, data_dir: str | None, driver: str, output: LogOutput) -> None:
        _check(settings)
        pairs = {name: text for name, text in settings.given.items() if name not in ("log.dirs", "log.dir")}
        # A port of the system's choice would change with each restart.
        pairs["listeners"] = re.sub(r":0(?=\s*(,|$))", lambda _: f":{steady_port()}", pairs["listeners"])
        super().__init__({}, pairs, 0, data_dir, driver)
        self._output = output
        for listener in settings.listeners:
            if listener.host not in LOCAL:
                output(
                    Note("warning", "no authentication", {"listener": listener.name, "why": UNAUTHENTICATED})
                )

    def serve(self, address: tuple[str, int], announce: Callable[[str], None]) -> None:
        """Run until a signal, or raise the error that ended the broker. `announce` gets the bootstrap address."""
        ending, controls = threading.Event(), HttpControls(self)
        for number in handled_signals():
            signal.signal(number, lambda *_: ending.set())
        try:
            server = HttpServer(address)
        except OSError as error:
            where = join_address(*address)
            raise RafkaError(
                f"cannot listen at {where}: {error.strerror}; choose another with --testing-listen"
            ) from error
        with ExitStack() as stack:
            stack.push(self)
            stack.callback(controls.changing.acquire)  # from then on no request starts the broker again
            stack.callback(server.close)
            self.start()
            server.serve(controls.answer, refusal_reply)
            announce(self.bootstrap)
            with suppress(OSError, ValueError):  # standard output may be closed
                sys.stdout.write(f"Test controls: http://{join_address(address[0], server.port)}\n")
                sys.stdout.flush()
            while not ending.wait(LOOK_S):
                with controls.changing:
                    if any(runner.has_ended for runner in self._runners()):
                        break

    def _note(self, notes: list[Note], port: int, note: Note) -> None:
        del notes, port
        self._output(note)


def _check(settings: Settings) -> None:
    """Raise RafkaError for a broker that the controls would open to anyone on this machine, or could not reach."""
    is_secure = any(
        listener.protocol != "PLAINTEXT" for listener in settings.listeners
    ) or settings.given.get(AUTHORIZER)
    if is_secure or uses_encryption(settings.given):
        raise RafkaError(
            "--testing asks for no login, so it refuses a broker with TLS, SASL, ACLs or encryption"
        )
    if settings.membership.is_clustered or settings.metrics_listen is not None:
        raise RafkaError("--testing runs a single broker without metrics: leave the other settings out")
    if (host := settings.listeners[0].host) not in (*LOCAL, *EVERYWHERE):
        raise RafkaError(
            f"--testing reaches its broker at {HOST}: listen there or on all addresses, not at {host}"
        )
