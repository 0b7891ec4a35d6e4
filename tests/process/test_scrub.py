"""The scrub of a real broker reads its segments, and finds a bit that has flipped while the broker runs."""

import pytest

from tests.clients.support import create, producer_of, send, until
from tests.process.restartable_broker import RestartableBroker


@pytest.mark.sampled("driver")
@pytest.mark.parametrize("driver", ["auto", "trio"])
def test_damage_that_nobody_reads_is_found(tmp_path, driver):
    broker = RestartableBroker(tmp_path, {"log.scrub.interval.ms": "200"})
    try:
        address = broker.serve(driver)
        create(address, "payments")
        send(producer_of(address), "payments", [b"amount=700", bytes(300_000)])
        passes = broker.log_output.read_text().count("scrub finished")
        until(
            lambda: broker.log_output.read_text().count("scrub finished") > passes + 1, "a whole pass has run"
        )
        broker.still_alive()

        with (tmp_path / "data/payments-0/00000000000000000000.log").open("r+b") as segment:
            segment.seek(segment.read().index(b"700"))
            segment.write(b"600")
        until(lambda: "damaged=1" in broker.log_output.read_text(), "a pass has found the damage")
        assert "corrupt batches" in broker.log_output.read_text()
    finally:
        broker.end()
