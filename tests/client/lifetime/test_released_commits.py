"""A program gets the records, and commits the offsets, that it did with the client of the previous release."""

import json
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from rafka.client import Producer, TopicPartition
from tests.cli.process import ENVIRONMENT, ROOT
from tests.releases import PREVIOUS, source_of

PROGRAM = Path(__file__).with_name("drawn_consumer.py")


def write_transactions(bootstrap, topic):
    """Write more records than a program reads. Every third transaction aborts, so the offsets have gaps."""
    with Producer(bootstrap, transactional_id=topic) as producer:
        for number in range(60):
            with suppress(ConnectionError), producer.transaction():
                producer.send_batch(topic, [b"job"] * (1 + number % 5), partition=0)
                producer.flush()
                if number % 3 == 1:
                    raise ConnectionError


@pytest.mark.parametrize("seeds", [20, pytest.param(400, marks=pytest.mark.long)])
def test_drawn_programs_commit_what_they_did_with_the_release(live, live_admin, tmp_path_factory, seeds):
    topic = f"jobs-{seeds}"
    live.create_topic(topic, 1)
    write_transactions(live.bootstrap, topic)

    def outcomes(source, label):
        command = [sys.executable, PROGRAM, live.bootstrap, topic, f"{topic}-{label}", str(seeds)]
        printed = subprocess.check_output(command, env=ENVIRONMENT | {"PYTHONPATH": str(source)}, text=True)
        for outcome in map(json.loads, printed.splitlines()):
            offsets = live_admin.group_offsets(outcome.pop("group"))
            yield outcome | {"committed": offsets.get(TopicPartition(topic, 0))}

    released = list(outcomes(source_of(PREVIOUS, tmp_path_factory.getbasetemp()), "released"))
    assert len({outcome["committed"] for outcome in released}) > 5
    for expected, outcome in zip(released, outcomes(ROOT, "checkout"), strict=True):
        assert outcome == expected
