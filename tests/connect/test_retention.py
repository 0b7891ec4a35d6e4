"""Copies of old records are kept as long as their originals, or are not made."""

import time

import pytest

from rafka.client import Admin
from rafka.connect import FatalError
from rafka.connect.pipeline.topics import TopicSinkSettings
from tests.connect.support import collecting, committed, drain, unique

DAY_MS = 86_400_000


@pytest.fixture
def admin(broker):
    with Admin(broker.bootstrap) as admin:
        yield admin


def old_topic(broker, admin, retention_ms):
    """Create a topic with one record that is 30 days old."""
    name = unique()
    admin.create_topic(name, 1, configs={"retention.ms": str(retention_ms)})
    broker.produce(name, b"{}", timestamp=int(time.time() * 1000) - 30 * DAY_MS)
    return name


def copy(broker, name):
    drain(broker, collecting(name, None, None, writes=TopicSinkSettings(topic="{topic}.copy")))
    return [record.timestamp for record in committed(broker, f"{name}.copy")]


@pytest.mark.parametrize(
    ("original_ms", "copy_ms"), [(-1, -1), (90 * DAY_MS, 90 * DAY_MS), (DAY_MS, 7 * DAY_MS)]
)
def test_a_new_topic_keeps_old_records_at_least_as_long_as_the_original(broker, admin, original_ms, copy_ms):
    name = old_topic(broker, admin, original_ms)
    assert copy(broker, name) == [committed(broker, name)[0].timestamp]
    assert admin.describe_configs(f"{name}.copy")["retention.ms"].value == str(copy_ms)


def test_a_users_topic_that_would_delete_them_is_refused(broker, admin):
    name = old_topic(broker, admin, -1)
    admin.create_topic(f"{name}.copy", 1)
    with pytest.raises(FatalError, match=f"rafka topic config {name}.copy --set retention.ms=-1"):
        copy(broker, name)
    assert committed(broker, f"{name}.copy") == []
    admin.alter_configs(f"{name}.copy", {"retention.ms": "-1"})
    assert len(copy(broker, name)) == 1


def test_a_retention_that_a_user_has_chosen_for_the_copy_stays(broker, admin):
    name = old_topic(broker, admin, -1)
    copy(broker, name)
    admin.alter_configs(f"{name}.copy", {"retention.ms": str(20 * DAY_MS)})
    broker.produce(name, b"{}", timestamp=int(time.time() * 1000) - 30 * DAY_MS)
    with pytest.raises(FatalError, match="would soon delete"):
        copy(broker, name)
