"""Gives simulated brokers small budgets, and checks during a flood that they keep to them."""

import gc
from collections.abc import Callable
from types import FunctionType, ModuleType
from typing import Final

from rafka.core.machine import Entropy
from rafka.core.time_units import MS
from rafka.core.types import Now
from rafka.sim.oracles.ledger import Violation
from rafka.sim.workloads.interface import Wrap
from rafka.sim.world.broker import CheckedBroker
from rafka.sim.world.process import Boot, CheckedMachine, SimProcess

BUDGET_NS = 100_000
"""So small that the ordinary clients wait at the scheduler too, under faults."""
REQUEST_BYTES = 64 << 10
TURN_NS_MAX: Final = 4 * MS
"""The budget, and the longest steps that may begin within it."""
UNANSWERED_MAX: Final = 64
"""The average number of unanswered requests of a flooding connection for which the memory suffices."""
REQUEST_OBJECT_BYTES: Final = 2 << 10
"""The most that a broker may charge for the objects of an unanswered request with one batch."""
OTHER_REQUESTS_BYTES: Final = 64 << 10
"""The most that it may charge for the requests of followers and voters, and for its own writes."""


def with_small_budgets(_count: Callable[[str], None]) -> Wrap:
    """Return the function that lowers the budgets of each broker that boots."""

    def wrap(boot: Boot) -> Boot:
        def boot_with_budgets(entropy: Entropy, now: Now) -> CheckedMachine:
            broker = boot(entropy, now)
            assert isinstance(broker, CheckedBroker)
            broker.scheduler.budget_ns = BUDGET_NS
            broker.room.bytes_max = REQUEST_BYTES
            return broker

        return boot_with_budgets

    return wrap


def check_budgets(broker: CheckedBroker, flooder_count: int) -> None:
    """Check the turn that has just ended. Raises: Violation."""
    if broker.work_ns > TURN_NS_MAX:
        raise Violation("OV1", f"a turn did {broker.work_ns / MS:.1f} ms of work")
    if (unanswered := _unanswered(broker)) > flooder_count * UNANSWERED_MAX:
        raise Violation("OV2", f"the broker holds {unanswered} unanswered requests")


def check_memory(process: SimProcess, marker: bytes, bytes_max: int) -> None:
    """Compare the memory in the flood's records, which contain `marker`, with a limit and with what is charged.

    Raises: Violation.
    """
    broker = process.machine
    assert isinstance(broker, CheckedBroker)
    held = held_bytes([broker, process.storage.unperformed], marker)
    if held > bytes_max:
        raise Violation("OV5", f"the broker holds {held} bytes of the flood, and may hold {bytes_max}")
    allowance = _unanswered(broker) * REQUEST_OBJECT_BYTES + OTHER_REQUESTS_BYTES
    if broker.room.held > held + allowance:
        raise Violation(
            "OV6", f"the broker charges {broker.room.held} bytes, but holds only {held} of the flood"
        )


def held_bytes(roots: list[object], marker: bytes) -> int:
    """Return the size of all buffers that contain `marker`, and that can be reached from the roots.

    This follows references as the garbage collector does, so it knows nothing of the broker's queues or its accounts.
    A view counts as its whole buffer, which it keeps alive.
    """
    size_bytes, seen, unvisited = 0, set(map(id, roots)), list(roots)
    while unvisited:
        for found in gc.get_referents(unvisited.pop()):
            if id(found) in seen or _is_outside(found):
                continue
            seen.add(id(found))
            if isinstance(found, bytes | bytearray):
                size_bytes += len(found) if marker in found else 0
            else:
                unvisited.append(found)
    return size_bytes


def _is_outside(found: object) -> bool:
    """Return whether an object is code or a part of the simulator, from which everything can be reached."""
    is_code = isinstance(found, type | ModuleType | FunctionType)
    return is_code or type(found).__module__.startswith("rafka.sim.")


def _unanswered(broker: CheckedBroker) -> int:
    return sum(connection.session.unanswered for connection in broker._connections.values())  # noqa: SLF001
