"""A fault that never fires fails the test."""

import inspect

import pytest

import rafka.testing
from rafka.client import Producer
from rafka.core.errors import ConfigError
from rafka.testing import WaitTimeout
from tests.testing.simulation.other_project import run


def test_the_error_names_the_call_and_leaves_out_fired_and_optional_faults():
    with pytest.raises(AssertionError) as caught, rafka.testing.broker(topics={"orders": 1}) as b:
        line = inspect.currentframe().f_lineno + 1
        misspelt = b.drop_acks(times=1, topic="order")
        b.close("Fetch", optional=True)
        delay = b.slow("Produce", ms=1)
        with Producer(b.bootstrap) as producer:
            producer.send("orders", b"pear")
        b.wait_for_fault(delay)
        with pytest.raises(WaitTimeout, match="fired 0 of 1 times"):
            b.wait_for_fault(misspelt, timeout_s=0)
        with pytest.raises(ConfigError, match="pass the result of slow"):
            b.wait_for_fault("Produce")
        b.heal()
    assert f"fired: drop_acks('Produce', topic='order') at test_unfired.py line {line};" in str(caught.value)


def test_a_broker_fails_at_a_reset_and_at_its_end_but_hides_no_other_error():
    with pytest.raises(AssertionError, match=r"slow\(\) at"), rafka.testing.broker() as b:
        b.close("Heartbeat")
        with pytest.raises(AssertionError, match=r"close\('Heartbeat'\) at test_unfired.py"):
            b.reset()
        b.slow(ms=1)
    with pytest.raises(KeyError), b:
        b.slow(ms=1)
        raise KeyError
    with pytest.raises(AssertionError):
        b.__exit__()


SUITE = """
import pytest

def test_shared(rafka_broker_of_session):
    rafka_broker_of_session.close("Heartbeat")

def test_next(rafka_broker_of_session): ...

@pytest.mark.rafka_simulate(seeds=2, nodes=1, faults={"*": "off"})
async def test_simulated(rafka_simulation):
    rafka_simulation.close("Fetch")
"""


@pytest.mark.long
def test_pytest_fails_the_test_that_has_injected_the_fault(tmp_path):
    (tmp_path / "test_suite.py").write_text(SUITE, "utf-8")
    printed = run("python -m pytest -q", tmp_path)
    assert "ERROR test_suite.py::test_shared" in printed, printed
    assert "FAILED test_suite.py::test_simulated" in printed
    assert "1 failed, 2 passed, 1 error" in printed
