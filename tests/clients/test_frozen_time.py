"""A test's broker keeps the real time under freezegun and time-machine, as librdkafka and OpenSSL do."""

import subprocess
import sys
import time
from datetime import UTC, datetime

import freezegun
import pytest
import time_machine
from confluent_kafka import Producer

import rafka.testing

PAST = datetime(2024, 1, 1, tzinfo=UTC)
FREEZERS = {
    "freezegun": freezegun.freeze_time,
    "time-machine": lambda at: time_machine.travel(at, tick=False),
}


@pytest.mark.parametrize("library", FREEZERS)
def test_a_broker_that_starts_in_frozen_time_takes_records_and_its_waits_end(library):
    began_ms = time.time_ns() // 1_000_000
    with FREEZERS[library](PAST), rafka.testing.broker(secure=True) as b:
        assert time.time() == PAST.timestamp()
        b.create_topic("stamped", message_timestamp_type="LogAppendTime")
        errors, producer = [], Producer(b.client_settings())
        for topic in ("t", "stamped"):
            producer.produce(topic, b"x", on_delivery=lambda error, _: errors.append(error))
        assert (producer.flush(60), errors) == (0, [None, None])
        assert began_ms <= b.records("stamped", details=True)[0].timestamp <= b.now_ms()
        with pytest.raises(rafka.testing.WaitTimeout):
            b.wait_for("missing", timeout_s=0.05)


@pytest.mark.slow
def test_certificates_can_be_made_after_the_first_one_was_made_in_frozen_time():
    program = (
        "import freezegun, rafka.testing\n"
        "with freezegun.freeze_time('2024-01-01'), rafka.testing.broker(secure=True): pass\n"
        "with rafka.testing.broker(secure=True): pass\n"
    )
    process = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stderr
