"""Which cluster a resource's nodes form: a new one, a restored one, or that of the volumes that exist."""

from collections.abc import Mapping
from typing import Final

from rafka.balance.nodes.facts import ClusterFacts
from rafka.operator import manifests
from rafka.operator.api import at
from rafka.operator.cluster import ManagedCluster
from rafka.operator.manifests import CLUSTER_ID, LOGINS, ClusterIdentity
from rafka.operator.objects import check_managed
from rafka.operator.resources import Obstacle, is_marked
from rafka.operator.steps import ApiObject

RESTORED: Final = "restored-"
"""How the id on the claims of a restored cluster begins. They are made before the cluster's own is known."""


def identity_of(
    cluster: ManagedCluster, found: ApiObject | None, claims: Mapping[int, ApiObject], *, has_nodes: bool
) -> ClusterIdentity:
    """Return the identity. found: the ConfigMap. A cluster is new only if nothing of it exists. Raises Obstacle."""
    if found is not None:
        check_managed(found)
    data, uid, restore = at(found, "data") or {}, cluster.resource["metadata"]["uid"], cluster.spec.restore
    known = data.get("VOLUMES_ID") if has_nodes or data.get("RESOURCE_UID") == uid else None
    volumes_id = _volumes_id(known, claims)
    new_id = (RESTORED if restore else "") + manifests.derived_id(uid)
    all_nodes = ",".join(map(str, range(cluster.spec.nodes))) if restore else ""
    if volumes_id is None and has_nodes:
        raise Obstacle("the cluster's id is lost with its claims: delete the resource, and create it again")
    if restore and volumes_id not in (None, new_id):
        raise Obstacle(
            f"the claims data-{cluster.name}-* hold a cluster already: remove spec.restore to start that one, "
            "or restore under another name"
        )
    if cluster.spec.nodes == 1 and 1 in claims:
        raise Obstacle(
            "the claims are those of several nodes: delete this resource, and create it with as many"
        )
    if not cluster.spec.logins and any(is_marked(one, LOGINS) for one in claims.values()):
        raise Obstacle(
            f"the claims data-{cluster.name}-* hold a cluster with logins: delete this resource, and create it with "
            f"logins. To open the data to everyone, remove the claims' annotation {LOGINS}"
        )
    voters = manifests.first_voters(cluster, new_id) if volumes_id is None else ""
    volumes_id = volumes_id or new_id
    if data.get("VOLUMES_ID") != volumes_id:
        return ClusterIdentity(
            volumes_id, "" if volumes_id.startswith(RESTORED) else volumes_id, voters, all_nodes
        )
    cluster_id, restored = data.get("CLUSTER_ID", ""), data.get("RESTORED_NODES", "")
    if restored and not restore:
        raise Obstacle("the restore has not ended: put spec.restore back")
    return ClusterIdentity(volumes_id, cluster_id, data.get("FIRST_VOTERS", ""), restored)


def _volumes_id(known: str | None, claims: Mapping[int, ApiObject]) -> str | None:
    ids = {one["metadata"]["name"]: at(one, "metadata", "annotations", CLUSTER_ID) for one in claims.values()}
    volumes_id = known or next(filter(None, ids.values()), None)
    for name, own in ids.items():
        if not own:
            raise Obstacle(
                f"the claim {name} has no annotation {CLUSTER_ID}: add its cluster's id, or delete it"
            )
        if own != volumes_id:
            raise Obstacle(f"the claim {name} belongs to the cluster {own}, not to {volumes_id}")
    return volumes_id


def advanced(known: ClusterIdentity, facts: ClusterFacts | str) -> ClusterIdentity:
    """Return the identity once the nodes have told these facts.

    After the first election, a node that has lost its volume must not return with the vote that it has forgotten. A
    restored node counts as in sync from the beginning, so it must not start empty before it has joined once.
    """
    if isinstance(facts, str) or facts.quorum is None:
        return known
    have_joined = {*known.restored_nodes.split(",")}.isdisjoint(map(str, facts.racks.keys() - facts.listed))
    return ClusterIdentity(
        known.volumes_id, facts.cluster_id, "", "" if have_joined else known.restored_nodes
    )
