"""The topics in which connectors keep their positions and status."""

import attrs
import pytest

import rafka.testing
from rafka.client import Admin
from rafka.connect import FatalError
from rafka.connect.cluster import ensure_state_topic
from rafka.connect.pipeline.topics import TopicSinkSettings
from rafka.connect.supervisor.publisher import CONFIGS
from rafka.connect.worker.kafka import POSITIONS_TOPIC
from tests.connect.test_worker import counting, drain

BOUNDS = {"topic.floors": "partitions:3,segment.bytes:104857600", "topic.ceilings": "retention.ms:86400000"}


def test_they_are_created_within_the_operators_bounds():
    with rafka.testing.broker(settings=BOUNDS) as broker, Admin(broker.bootstrap) as admin:
        for name, configs in (("status", CONFIGS), ("positions", POSITIONS_TOPIC)):
            ensure_state_topic(admin, name, configs)
            assert len(admin.describe_topic(name).partitions) == 1
            assert admin.describe_configs(name)["cleanup.policy"].value == configs["cleanup.policy"]


def test_a_pipeline_whose_topic_is_refused_ends_with_the_bound_and_a_remedy():
    link = attrs.evolve(counting("link", 3), writes=TopicSinkSettings(topic="link", partitions=1))
    with rafka.testing.broker(settings=BOUNDS) as broker:
        with pytest.raises(FatalError, match=r"at least 3 \(topic.floors .* Create the topic beforehand"):
            drain(broker, link)
        broker.create_topic("link", 3)
        assert drain(broker, link).read == 3
