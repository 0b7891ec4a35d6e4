"""The topics in which connectors keep their positions and status."""

import rafka.testing
from rafka.client import Admin
from rafka.connect.cluster import ensure_state_topic
from rafka.connect.supervisor.publisher import CONFIGS
from rafka.connect.worker.kafka import POSITIONS_TOPIC

BOUNDS = {"topic.floors": "partitions:3,segment.bytes:104857600", "topic.ceilings": "retention.ms:86400000"}


def test_they_are_created_within_the_operators_bounds():
    with rafka.testing.broker(settings=BOUNDS) as broker, Admin(broker.bootstrap) as admin:
        for name, configs in (("status", CONFIGS), ("positions", POSITIONS_TOPIC)):
            ensure_state_topic(admin, name, configs)
            assert len(admin.describe_topic(name).partitions) == 1
            assert admin.describe_configs(name)["cleanup.policy"].value == configs["cleanup.policy"]
