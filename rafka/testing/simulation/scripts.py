"""The administrative requests of a simulated cluster, as scripts for `Admin.perform`."""

from rafka.client.errors import check
from rafka.client.script import Steps, call, persist
from rafka.core.api.alter_partition_reassignments_response import AlterPartitionReassignmentsResponse
from rafka.core.api.elect_leaders_response import ElectLeadersResponse
from rafka.core.api.update_features_response import UpdateFeaturesResponse
from rafka.testing.leadership import check_elected, check_reordered, move_requests
from rafka.testing.like_kafka.settings import is_premature, metadata_upgrade


def elect_first_replica(topic: str, partition: int, replicas: list[int]) -> Steps[None]:
    """Give a partition's replicas this order, and elect the first as its leader."""
    reorder, elect = move_requests(topic, partition, replicas)
    name = f"{topic}-{partition}"
    check_reordered(name, (yield from call(reorder, AlterPartitionReassignmentsResponse)))
    check_elected(name, (yield from call(elect, ElectLeadersResponse)))


def upgrade_metadata() -> Steps[None]:
    """Raise metadata.version to the level at which a new Kafka cluster starts."""

    def once() -> Steps[None]:
        response = yield from call(metadata_upgrade(), UpdateFeaturesResponse)
        check(response.error_code, "cannot raise metadata.version", response.error_message)

    return persist(once, is_premature)
