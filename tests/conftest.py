"""What all tests share: property tests without a clock, and scripts that can be recorded anew."""

import gc
import os
import signal
import sys
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, settings

pytest_plugins = ["tests.outcomes", "tests.patches", "tests.privileges", "tests.quick", "tests.selection"]
# By itself, pytest shows the values of a failed assertion only in test modules, and not in the harnesses beside them.
pytest.register_assert_rewrite(
    *(f"tests.{folder.name}" for folder in Path(__file__).parent.iterdir() if folder.is_dir())
)

# A shell starts background jobs with SIGINT ignored, and children would inherit that; tests send them Ctrl-C.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# A test never fails for being slow: other work on the machine must not decide what is correct.
settings.register_profile(
    "rafka", deadline=None, suppress_health_check=[HealthCheck.too_slow], print_blob=True
)
settings.load_profile("rafka")


def pytest_addoption(parser) -> None:
    parser.addoption(
        "--rewrite", action="store_true", help="Record what scripts do now, instead of comparing."
    )


class FailureAnnouncer:
    """A plugin that names a test as soon as it fails. pytest's summary comes only at the end of a long run."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config

    @pytest.hookimpl(trylast=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        if report.failed:
            errors = [line for line in report.longreprtext.splitlines() if line.startswith("E ")]
            terminal = self._config.get_terminal_writer()
            terminal.line("\n".join(["", f"FAILED in {report.when}: {report.nodeid}", *errors[:3]]))
            terminal.flush()

    pytest_collectreport = pytest_runtest_logreport


def pytest_configure(config: pytest.Config) -> None:
    if not hasattr(config, "workerinput"):  # xdist's workers send their reports to the main process
        config.pluginmanager.register(FailureAnnouncer(config))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    report = yield
    if report.failed and item.get_closest_marker("pure") and os.environ.get("RAFKA_PURE") != "1":
        report.sections.append(("Build", "This test is marked `pure`: run it with RAFKA_PURE=1."))
    return report


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Keep the collector away from thousands of collected tests, and then run it less often than Python would."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000)
        gc.enable()


def cpu_seconds() -> float:
    """Return the CPU time of this process, and of the child processes that have ended."""
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    """Append the CPU time of each test to the file that TEST_TIMES names, for `tools/ci_times.py`."""
    path, start_s = os.environ.get("TEST_TIMES"), cpu_seconds()
    try:
        return (yield)
    finally:
        if path:
            with Path(path).open("a", encoding="utf-8") as file:
                file.write(f"{cpu_seconds() - start_s:.2f} {item.nodeid}\n")


@pytest.fixture(scope="session")
def s3():
    """One object store for all tests: a new one takes no data for its first 15 s."""
    from tests.connect.bridges.servers import seaweedfs

    with seaweedfs() as gateway:
        yield gateway


@pytest.fixture(scope="session", autouse=True)
def _frozen_for_good():
    """Keep a driver in this process from tuning the collector: at its end it would thaw all of pytest's objects."""
    with patch("rafka.io.limits.gc", autospec=True):
        yield


@pytest.fixture(scope="session", autouse=True)
def _closing_kafka_pythons_sockets():
    """kafka-python drops a socket that is still connecting when its client closes. The warning would fail any test."""
    if (inet := sys.modules.get("kafka.net.inet")) is None:
        yield
        return
    new_socket = inet.KafkaNetSocket.socket
    with (
        ExitStack() as sockets,
        patch.object(inet.KafkaNetSocket, "socket", lambda *args: sockets.enter_context(new_socket(*args))),
    ):
        yield


@pytest.fixture(scope="module", autouse=True)
def _without_earlier_garbage() -> None:
    """Destroy what earlier modules left in cycles, such as librdkafka clients, whose threads would reconnect for ever.

    What survives is cached for the whole run, so no later collection needs to look at it again.
    """
    gc.collect()
    gc.freeze()
