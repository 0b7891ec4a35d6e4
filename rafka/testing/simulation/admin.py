"""The administrative requests of a simulated cluster that the public admin client lacks."""

from rafka.client.aio import Admin
from rafka.client.errors import check
from rafka.client.script import Steps, call, persist
from rafka.core.api.alter_partition_reassignments_response import AlterPartitionReassignmentsResponse
from rafka.core.api.elect_leaders_response import ElectLeadersResponse
from rafka.core.api.update_features_response import UpdateFeaturesResponse
from rafka.testing.leadership import check_elected, check_reordered, move_requests
from rafka.testing.like_kafka.settings import is_premature, metadata_upgrade


class SimulationAdmin(Admin):
    """An admin client with the further operations that a simulated cluster needs. Both raise ClientError."""

    async def elect_first_replica(self, topic: str, partition: int, replicas: list[int]) -> None:
        """Give a partition's replicas this order, and elect the first as its leader."""
        reorder, elect = move_requests(topic, partition, replicas)
        name = f"{topic}-{partition}"

        def once() -> Steps[None]:
            check_reordered(name, (yield from call(reorder, AlterPartitionReassignmentsResponse)))
            check_elected(name, (yield from call(elect, ElectLeadersResponse)))

        await self._result(
            self.machine.perform(lambda _: once(), self._now(), f"moving the leader of {name}")
        )

    async def upgrade_metadata(self) -> None:
        """Raise metadata.version to the level at which a new Kafka cluster starts."""
        about = "raising metadata.version"

        def once() -> Steps[None]:
            response = yield from call(metadata_upgrade(), UpdateFeaturesResponse)
            check(response.error_code, about, response.error_message)

        await self._result(self.machine.perform(lambda _: persist(once, is_premature), self._now(), about))
