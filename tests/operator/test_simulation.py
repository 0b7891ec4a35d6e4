"""The operator in the simulator."""

import pytest

from rafka.balance.nodes import planner
from rafka.observe.readiness import out_of_sync, unready
from rafka.operator.tasks import WATCH_S
from rafka.sim.oracles.ledger import Violation
from tests.operator import scenarios
from tests.operator.sim_kubelet import SimKubelet
from tests.operator.simulation import SimSite, run_seed

pytestmark = pytest.mark.simulator


@pytest.mark.parametrize("scenario", scenarios.ALL, ids=lambda one: one.__name__)
def test_scenario(scenario):
    site = SimSite(scenarios.ALL.index(scenario))
    scenarios.begin(site)
    scenario(site)
    scenarios.end(site)


@pytest.mark.parametrize("seed", [6, 7, 8])
def test_random_edits_under_faults(seed):
    site = run_seed(seed)
    assert site.faults.struck.total() > 0


def test_a_seed_repeats():
    first, second = run_seed(2), run_seed(2)
    assert (first.log, first.world.trace.digest) == (second.log, second.world.trace.digest)


class ReadyAtOnce(SimKubelet):
    """As with the probe /readyz."""

    def is_ready(self, node, now):
        return not unready(node, now)


@pytest.mark.parametrize(("kubelet", "is_safe"), [(SimKubelet, True), (ReadyAtOnce, False)])
def test_the_budget_waits_for_a_pod_that_is_catching_up(kubelet, is_safe):
    """No operator runs, and the restarted node cannot reach the leader of a partition."""
    site = type("Site", (SimSite,), {"kubelet_class": kubelet})(1)
    scenarios.begin(site)
    site.kill_operator()
    leader = site.facts().quorum.leader_id
    first, second = {0, 1, 2} - {leader}
    uid = site.pods()[f"shop-{first}"]
    assert site.evict(f"shop-{first}") == 200
    site.world.links.cut([(site.kubelet.hosts[first].name, site.kubelet.hosts[second].name)])
    site.until(
        lambda: site.pods().get(f"shop-{first}", uid) != uid and first in site.kubelet.serving(), "its return"
    )
    site.world.pass_time(2000)
    if is_safe:
        assert "catching up" in out_of_sync(site.kubelet.node(first))[0]
        assert site.evict(f"shop-{leader}") == 429
    else:
        with pytest.raises(Violation, match="OP2"):
            site.evict(f"shop-{leader}")


def test_a_planner_that_does_not_wait_is_found(monkeypatch):
    site = SimSite(1)
    scenarios.begin(site)
    monkeypatch.setattr(planner, "disruption_refusal", lambda *_: None)
    with pytest.raises(Violation, match=r"OP[12]"):
        scenarios.a_roll_restarts_each_node_once(site)


@pytest.mark.parametrize("fault", ["silent watch", "expired watch"])
def test_a_lost_watch_only_costs_time(fault):
    """nolar/kopf #585, #957; headlamp #7451."""
    site = SimSite(1)
    site.faults.rates = {fault: 1}
    site.world.pass_time(1000)
    site.create_cluster(nodes=1)
    site.create("RafkaTopic", "first")
    site.reaches("RafkaTopic", "first")
    assert site.faults.struck[fault] > 0
    site.faults.rates = {}
    site.world.pass_time((WATCH_S + 11) * 1000)
    site.create("RafkaTopic", "second")
    site.world.pass_time(500)
    assert site.state("RafkaTopic", "second")[0] == "Ready"


def test_what_is_in_the_way_is_named_and_left_alone():
    site = SimSite(1)
    site.create("Service", "shop", None, spec={})
    site.create(
        "PersistentVolumeClaim", "data-shop-0", None, spec={"resources": {"requests": {"storage": "1Gi"}}}
    )
    site.create_cluster(nodes=1, tlsSecret="certificates")
    site.settles("Waiting", "the claim data-shop-0 has no annotation rafka.io/cluster-id")
    site.delete("PersistentVolumeClaim", "data-shop-0")
    site.settles("Waiting", "the Secret certificates does not exist")
    site.edit_cluster(tlsSecret=None)
    site.settles("Waiting", "the Service shop is not the operator's")
    site.delete("Service", "shop")
    site.settles()
    site.model.can_grow = False
    site.edit_cluster(storage={"size": "1Ti"}, image="rafka:2")
    site.settles("Waiting", "the claim data-shop-0 cannot grow to 1Ti")
    assert site.items("Pod")[0]["spec"]["containers"][0]["image"] == "rafka:2"
    site.delete("Secret", "shop-nodes")
    site.settles("Waiting", "the Secret shop-nodes has no password")
    site.delete("StatefulSet", "shop")
    site.edit_cluster(storage={"size": "20Gi"})
    site.settles()


def test_voters_change_without_a_restart():
    site = SimSite(1)
    scenarios.begin(site, nodes=5, voters=5)
    before = site.pods()
    site.edit_cluster(voters=3)
    scenarios.end(site)
    assert site.pods() == before
