"""confluent-kafka with group.protocol=consumer."""

from confluent_kafka import Consumer, TopicPartition

from tests.clients.support import PATIENCE, admin_of, consumer_of, create, only
from tests.clients.test_confluent_groups import close, settle


def test_a_running_group_changes_its_protocol_both_ways_and_keeps_its_offsets(
    bootstrap: str, name: str
) -> None:
    create(bootstrap, name, partitions=4)
    admin = admin_of(bootstrap)
    old = consumer_of(bootstrap, name, partition_assignment_strategy="cooperative-sticky")
    old.subscribe([name])
    settle([old], 4)

    new = Consumer({"bootstrap.servers": bootstrap, "group.id": name, "group.protocol": "consumer"})
    new.subscribe([f"^{name}$"])
    _, (index, _) = settle([old, new], 4)
    new.commit(offsets=[TopicPartition(name, index, 7)], asynchronous=False)
    group = only(admin.describe_consumer_groups([name]))
    assert (group.type.name, group.partition_assignor, len(group.members)) == ("CONSUMER", "uniform", 2)

    new.close()
    settle([old], 4)
    assert only(admin.describe_consumer_groups([name])).type.name == "CLASSIC"
    assert old.committed([TopicPartition(name, index)], PATIENCE)[0].offset == 7
    close([old])
