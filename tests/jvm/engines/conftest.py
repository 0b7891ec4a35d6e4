"""A broker for each test, since the recipes name their topics; and the folder in which a recipe runs."""

import pytest

from tests.process.restartable_broker import RestartableBroker

SETTINGS = {
    "offsets.topic.num.partitions": "2",
    "transaction.state.log.num.partitions": "2",
    "group.initial.rebalance.delay.ms": "0",
}


@pytest.fixture
def broker(java, tmp_path):
    lives = RestartableBroker(tmp_path, SETTINGS)
    try:
        lives.serve("auto")
        yield lives
        lives.stop()
    finally:
        lives.end()
