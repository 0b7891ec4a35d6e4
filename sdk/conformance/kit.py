"""What a check works with."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import cached_property
from typing import Any

from rafka.core.errors import RafkaError
from sdk.conformance.driver import Client, Driver, Refusal
from sdk.conformance.expectations import Violation, require
from sdk.conformance.proxy import FaultyCluster
from sdk.conformance.scripted import Script, ScriptedBroker


class Kit:
    """One run of checks against a driver's command."""

    def __init__(self, command: Sequence[str]) -> None:
        self._command = command
        self._brokers: list[ScriptedBroker] = []
        self._shared = ExitStack()
        self.driver = Driver(command)

    @cached_property
    def cluster(self) -> FaultyCluster:
        """A real cluster, which all checks share."""
        return self._shared.enter_context(closing(FaultyCluster()))

    def broker(self, script: Script, **options: Any) -> ScriptedBroker:
        """Start a broker for this check, which passes only if the script ends well."""
        self._brokers.append(ScriptedBroker(script, **options))
        return self._brokers[-1]

    def client(self, script: Script, **options: Any) -> Client:
        """Return a client of a new scripted broker."""
        return self.driver.connect(self.broker(script, **options).address)

    def run(self, check: Callable[["Kit"], None]) -> str:
        """Return what is wrong with the SDK; "" if it passes the check."""
        try:
            check(self)
            for broker in self._brokers:
                broker.finish()
            self.driver.close_all()
        except (Violation, KeyError) as error:
            # A broker that gives up makes the SDK fail, so its own complaint is the cause.
            cause = next((broker.violation for broker in self._brokers if broker.violation), error)
            return str(cause) if isinstance(cause, Violation) else f"a reply lacks the field {cause}"
        except RafkaError as error:
            return f"the kit's own broker failed, which need not be the SDK's fault: {error}"
        finally:
            self._tidy()
        return ""

    def close(self) -> None:
        with self._shared:
            self.driver.end()

    def _tidy(self) -> None:
        try:
            self.driver.close_all()
        except Violation:
            assert not self.driver.is_sound
        while self._brokers:
            self._brokers.pop().close()
        if not self.driver.is_sound:
            self.driver.end()
            self.driver = Driver(self._command)


@contextmanager
def refused(subject: str, *codes: str) -> Iterator[list[Refusal]]:
    """Require that the block fails with one of the codes. The list then holds the failure."""
    refusals: list[Refusal] = []
    try:
        yield refusals
    except Refusal as refusal:
        require(refusal.code in codes, f"{subject}: expected {codes[0]}, but {refusal}")
        refusals.append(refusal)
    else:
        raise Violation(f"{subject}: expected {codes[0]}, but there was no failure")


def with_short_timeout(attempt: Callable[[int], None]) -> None:
    """Run a check that waits for the client's timeout. If a busy machine makes that too short, take a longer one."""
    for timeout in (400, 2000):
        try:
            attempt(timeout)
        except Refusal as refusal:
            if refusal.code != "UNAVAILABLE":
                raise
        else:
            return
    attempt(10_000)
