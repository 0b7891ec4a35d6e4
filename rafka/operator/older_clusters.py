"""What differs for a cluster that the operator of 0.2.0 has created or managed.

Such a cluster keeps that release's defaults. Its ConfigMap lacks the entry DELETE_USERS, which later operators write
for a new cluster, unless RAFKA_COMPATIBILITY selects the defaults of 0.2.0.

The operator of 0.2.0 also crashes on a status with two conditions. So the cluster's resources get no `Stalled`
condition until its upgrade is finalized, which its `status.minOperatorVersion` records.
"""

from typing import Final

import attrs

from rafka.balance.nodes.facts import ClusterFacts
from rafka.core.metadata.features import RELEASE_0_3, RELEASE_FEATURE, release_text
from rafka.core.shape import evolve
from rafka.formats.compatibility import behaves_like_0_2
from rafka.operator.api import at
from rafka.operator.cluster import ManagedCluster
from rafka.operator.manifests import ClusterIdentity
from rafka.operator.steps import ApiObject

NEW_OPERATOR_ONLY: Final = {"minOperatorVersion": release_text(RELEASE_0_3)}
"""The status field of a cluster whose resources may have several conditions."""


def has_finalized_upgrade(facts: ClusterFacts) -> bool:
    """Whether a cluster's nodes have been upgraded, and cannot go back to 0.2.0."""
    return facts.levels.get(RELEASE_FEATURE, 0) >= RELEASE_0_3


def needs_new_operator(cluster: ApiObject) -> bool:
    """Whether a RafkaCluster cannot go back to the operator of 0.2.0: it is new, or its upgrade is finalized."""
    return bool(at(cluster, "status", "minOperatorVersion")) or not at(cluster, "status", "clusterId")


def deletes_users(config_map: ApiObject | None) -> bool:
    """Return the default of `spec.deleteUsers` that a cluster's ConfigMap records."""
    return bool(at(config_map, "data", "DELETE_USERS"))


def new_cluster_deletes_users(former_config_map: ApiObject | None) -> bool:
    """Return the default of `spec.deleteUsers` for a cluster with new volumes.

    A cluster that is restored under its former name has its former users, and so keeps its former default.
    """
    return deletes_users(former_config_map) if former_config_map else not behaves_like_0_2()


def with_defaults_of_creation(cluster: ManagedCluster, identity: ClusterIdentity) -> ManagedCluster:
    """Return a cluster with `allowInterruption: false` as its default, if the operator of 0.2.0 has created it."""
    if identity.deletes_users or cluster.spec.allowInterruption is not None:
        return cluster
    return evolve(cluster, spec=attrs.evolve(cluster.spec, allowInterruption=False))
