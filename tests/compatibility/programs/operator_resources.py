"""Resources for the operator, and what it makes of them. Each version runs in its own model of Kubernetes."""

from tests.operator.simulation import SimSite

PASS_MS = 21_000
"""Longer than the time between two passes over a cluster that is ready."""


def note_drain(user, site, step):
    """Note whether a pod may be evicted, after a pass of the operator that has seen the present topics."""
    site.world.pass_time(PASS_MS)
    user.note(step, budget=site.get("PodDisruptionBudget", "shop")["spec"]["maxUnavailable"])


def main(user):
    site = SimSite(1)
    site.create_cluster()
    site.create("RafkaTopic", "orders", spec={"partitions": 2})
    site.settles()
    site.reaches("RafkaTopic", "orders")
    nodes = site.get("StatefulSet", "shop")["spec"]
    user.note(
        "the nodes",
        **{name: nodes[name] for name in ("replicas", "selector", "serviceName", "updateStrategy")},
    )
    user.note("the volumes", claims=[claim["spec"] for claim in nodes["volumeClaimTemplates"]])
    user.note("the Service", spec=site.get("Service", nodes["serviceName"])["spec"])
    user.note("the topic", replicas=[len(partition.replicas) for partition in site.facts().partitions])
    note_drain(user, site, "a drain")

    site.create("RafkaTopic", "single", spec={"replicas": 1})
    site.reaches("RafkaTopic", "single")
    # This makes the ConfigMap that of a cluster which 0.2.0 has created.
    site.edit("ConfigMap", "shop-identity", data={"DELETE_USERS": None})
    note_drain(user, site, "a drain of a cluster of 0.2.0, whose topic has no spare replica")
