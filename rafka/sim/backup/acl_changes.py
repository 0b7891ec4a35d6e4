"""A scripted operator who changes ACLs during the simulation of backups.

In each round the operator deletes all ACLs of the user VISITOR, and then gives VISITOR and RESIDENT one ACL each,
whose resource is the round's number. RESIDENT's ACLs are never deleted.
"""

from typing import Final

import attrs

from rafka.client.security.acls import creation, deletion
from rafka.core.metadata.image import Image
from rafka.core.security.acl.model import Acl, AclFilter, AclOperation, ResourceType
from rafka.sim.backup.counters import Counters
from rafka.sim.clients.broker_route import BrokerRoute
from rafka.sim.clients.scripted_client import Wait, WorkloadScript
from rafka.sim.random_streams import RandomStream

RESIDENT, VISITOR = "User:resident", "User:visitor"
PAUSE_MS: Final = 400


@attrs.define(eq=False)
class AclChanges:
    """The operator's script, and how far it has come."""

    counters: Counters
    rounds: int = 0
    """The number of rounds whose changes were all acknowledged."""

    def script(self, _name: str, route: BrokerRoute, _chance: RandomStream) -> WorkloadScript:
        """Change ACLs until the original cluster is lost. A round that fails is repeated."""
        while not self.counters.is_over:
            deleted = yield from route.ask(deletion(AclFilter(principal=VISITOR)))
            if deleted and not deleted.filter_results[0].error_code and not self.counters.is_over:
                name = str(self.rounds)
                acls = (
                    Acl(user, AclOperation.READ, ResourceType.TOPIC, name) for user in (RESIDENT, VISITOR)
                )
                created = yield from route.ask(creation(*acls))
                if created and not any(result.error_code for result in created.results):
                    self.rounds += 1
            yield Wait(PAUSE_MS)


def has_rounds(image: Image, rounds: int) -> bool:
    """Return whether an image has the creations and the deletions of so many rounds."""
    residents, visitors = (
        {int(acl.name) for acl in image.acls.by_principal.get(user, {}).values()}
        for user in (RESIDENT, VISITOR)
    )
    return residents >= set(range(rounds)) and all(number >= rounds - 1 for number in visitors)
