"""What all tests share: property tests without a clock, and scripts that can be recorded anew."""

import gc
import signal
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import settings

# A shell starts background jobs with SIGINT ignored, and children would inherit that; tests send them Ctrl-C.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# A test never fails for being slow: other work on the machine must not decide what is correct.
settings.register_profile("rafka", deadline=None, print_blob=True)
settings.load_profile("rafka")


def pytest_addoption(parser) -> None:
    parser.addoption(
        "--rewrite", action="store_true", help="Record what scripts do now, instead of comparing."
    )


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items) -> None:
    """Mark the simulator's own tests and pages. The seeds that once found a bug test the broker, and stay unmarked."""
    for item in items:
        name = item.nodeid
        is_own = name.startswith(("tests/sim/", "tests/cli/sim/")) and not name.startswith("tests/sim/seeds/")
        if is_own or "[docs/internals/" in name:
            item.add_marker(pytest.mark.simulator)


def pytest_collection_finish() -> None:
    """Keep the collector away from thousands of collected tests, and run it less often than Python would."""
    gc.freeze()
    gc.set_threshold(20_000)


@pytest.fixture(scope="module", autouse=True)
def _without_stray_clients() -> None:
    """Destroy the librdkafka clients of earlier modules, whose threads would reconnect for the rest of the run.

    A client that is not closed ends with its last reference. A caught exception or a callback puts it in a cycle.
    """
    for thread in Path("/proc/self/task").glob("*"):
        with suppress(OSError):  # the thread has ended
            if (thread / "comm").read_text().startswith("rdk:"):
                gc.collect()
                return
