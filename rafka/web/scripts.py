"""The admin client with which the web servers ask a cluster."""

from typing import TypeVar

from rafka.client.aio import Admin
from rafka.client.network.topology import Topology
from rafka.client.script import Steps

T = TypeVar("T")


class ScriptAdmin(Admin):
    """An admin client that also runs scripts: generators of Kafka requests, as in `rafka.client.script`."""

    @property
    def topology(self) -> Topology:
        return self.machine.cluster.topology

    async def run(self, steps: Steps[T], about: str, timeout_ms: int | None = None) -> T:
        return await self._result(self.machine.run(steps, self._now(), about, timeout_ms))
