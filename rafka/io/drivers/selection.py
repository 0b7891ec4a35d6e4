"""Selects the driver: io_uring where a probe ring works, trio everywhere else.

A driver is imported only once it is chosen: trio alone takes longer to import than the whole core.
"""

from collections.abc import Callable

from rafka.core.errors import ConfigError
from rafka.core.shape import value
from rafka.io.drivers.interfaces import Driver
from rafka.io.log_output import LogOutput

NAMES = ("auto", "uring", "trio")


@value
class DriverChoice:
    """The selected driver, and the reason for the choice."""

    name: str
    reason: str
    driver: Callable[[LogOutput], Driver]
    """Creates the driver, given the function that writes log entries."""


def choose(name: str = "auto") -> DriverChoice:
    """Choose by name: "auto", "uring" or "trio".

    Raises: ConfigError for another name, or for "uring" where no ring works; the error says why.
    """
    if name not in NAMES:
        raise ConfigError("io.driver", name, "no such driver", "auto, uring or trio")
    if name == "trio":
        return DriverChoice("trio", "asked for", _portable)
    problem = _probe()
    if problem is None:
        return DriverChoice("uring", "asked for" if name == "uring" else "a probe ring works", _uring)
    if name == "uring":
        raise ConfigError("io.driver", name, problem, "io.driver=auto falls back to trio")
    return DriverChoice("trio", problem, _portable)


def _probe() -> str | None:
    """Return why io_uring cannot be used here; None if a ring works."""
    try:
        from rafka.io.drivers.ring import probe
    except (ImportError, OSError) as error:  # ctypes or the mmap flags are missing
        return f"io_uring cannot be reached: {error}"
    return probe()


def _portable(notes: LogOutput) -> Driver:
    from rafka.io.drivers.portable import PortableDriver

    return PortableDriver(notes)


def _uring(notes: LogOutput) -> Driver:
    from rafka.io.drivers.uring import UringDriver

    return UringDriver(notes)
