"""The operator in the simulator."""

import re
from base64 import b64encode

import pytest

from rafka.admin.balance.nodes import planner
from rafka.admin.contents.actions import ContentsAction, CredentialEdit
from rafka.admin.contents.performer import perform_actions
from rafka.admin.operator import nodes as operator_nodes
from rafka.admin.operator.manifests import LOGINS
from rafka.admin.operator.nodes import RESTARTED, state_of
from rafka.admin.operator.tasks import WATCH_S
from rafka.core.config.security.secret import Secret
from rafka.core.shape import evolve
from rafka.io.observe.readiness import out_of_sync, unready
from rafka.sim.oracles.ledger import Violation
from tests.admin.operator import scenarios
from tests.admin.operator.pods import BROKEN_IMAGE, texts_of
from tests.admin.operator.sim_kubelet import SimKubelet
from tests.admin.operator.simulation import SimSite, run_seed

pytestmark = pytest.mark.simulator
LONG = (scenarios.zones_become_racks, scenarios.settings_in_the_metadata_follow_the_resource)


@pytest.mark.sampled("scenario")
@pytest.mark.parametrize(
    "scenario",
    [pytest.param(one, marks=[pytest.mark.long] * (one in LONG), id=one.__name__) for one in scenarios.ALL],
)
def test_scenario(scenario):
    site = SimSite(scenarios.ALL.index(scenario))
    scenarios.begin(site)
    scenario(site)
    scenarios.end(site)


@pytest.mark.long
def test_a_cluster_returns_from_its_backup():
    scenarios.a_cluster_returns_from_its_backup(SimSite(1))


@pytest.mark.parametrize("late", [2, pytest.param(3, marks=pytest.mark.long)], ids=["voter", "other"])
def test_a_node_that_is_late_for_the_first_election_is_restored_too(late):
    site = SimSite(1)
    spec = scenarios.back_up_and_lose(site)
    scenarios.delete_claims(site)
    site.kubelet.held = {late}
    site.create_cluster(**spec, nodes=4)
    site.until(lambda: site.get("RafkaCluster", "shop").get("status", {}).get("clusterId"), "the others")
    site.settles("Waiting", f"pod shop-{late}: restoring the backup")
    assert site.get("ConfigMap", "shop-identity")["data"]["RESTORED_NODES"] == "0,1,2,3"
    site.kubelet.held = set()
    scenarios.end(site)
    assert site.get("ConfigMap", "shop-identity")["data"]["RESTORED_NODES"] == ""


@pytest.mark.long
def test_each_node_has_a_load_balancer_while_it_exists():
    site = SimSite(1)
    scenarios.begin(site)
    scenarios.each_node_has_a_load_balancer_while_it_exists(site)
    scenarios.end(site)


@pytest.mark.parametrize("seed", [6, 7, 8])
def test_random_edits_under_faults(seed):
    site = run_seed(seed)
    assert site.faults.struck.total() > 0


@pytest.mark.long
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


@pytest.mark.long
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
    site.edit_cluster(tlsSecret=None, tls=False)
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


def test_only_a_new_cluster_must_choose_about_tls():
    site = SimSite(1)
    site.create_cluster(nodes=1, tls=None)
    site.settles("Invalid", "set tlsSecret, or tls: false")
    assert site.items("StatefulSet") == []
    site.edit_cluster(tls=False)
    site.settles()
    site.edit_cluster(tls=None, image="rafka:2")
    site.settles()
    assert site.items("Pod")[0]["spec"]["containers"][0]["image"] == "rafka:2"


def test_claims_lose_their_logins_only_when_asked():
    """Also if their first cluster had none."""
    site = SimSite(1)
    for logins, state in ((False, "Ready"), (True, "Ready"), (False, "Waiting")):
        if site.items("RafkaCluster"):
            site.delete("RafkaCluster", "shop")
            site.until(lambda: not site.pods(), "the pods to go")
        site.create_cluster(nodes=1, logins=logins)
        site.settles(state, LOGINS * (state == "Waiting"))
    site.annotate("PersistentVolumeClaim", "data-shop-0", LOGINS, None)
    site.settles()


def test_a_crashed_pod_opens_no_budget_that_others_need():
    """Its return would otherwise let a drain take the only replica of a topic."""
    site = SimSite(1)
    scenarios.begin(site, allowInterruption=False)
    site.edit_cluster(image=BROKEN_IMAGE)
    site.settles("Waiting", "CrashLoopBackOff")
    site.until(lambda: site.get("PodDisruptionBudget", "shop")["spec"]["maxUnavailable"] == 1, "the budget")
    site.create("RafkaTopic", "scarce", spec={"replicas": 1})
    site.until(lambda: site.get("PodDisruptionBudget", "shop")["spec"]["maxUnavailable"] == 0, "its closing")


@pytest.mark.long_cases("False")
@pytest.mark.parametrize("is_crashed", [True, False])
def test_a_pod_that_is_scaled_away_does_not_count_for_the_budget(is_crashed):
    """The StatefulSet's controller is slow to end it, and two drains ask meanwhile."""
    site = SimSite(1)
    scenarios.begin(site, nodes=4)
    site.stop_load()
    delete = site.model.delete
    site.model.delete = lambda one: None if one["metadata"]["name"] == "shop-3" else delete(one)
    site.edit_cluster(nodes=3)
    site.until(lambda: all(3 not in one.replicas for one in site.facts().partitions), "the moves")
    if is_crashed:
        site.kubelet.crash(0)
        site.kubelet.containers[0].starts_ns = 1 << 62
        site.until(
            lambda: state_of(site.get("Pod", "shop-0")) is not planner.NodeProcessState.READY,
            "the crash to show",
        )
    site.until(lambda: site.get("StatefulSet", "shop")["spec"]["replicas"] == 3, "the StatefulSet to shrink")
    for _ in range(50):
        assert [site.evict("shop-1"), site.evict("shop-2")].count(200) <= (not is_crashed)
        site.world.pass_time(200)


def test_a_single_broken_node_holds_up_no_drain():
    site = SimSite(1)
    site.create_cluster(nodes=1, image=BROKEN_IMAGE)
    site.settles("Waiting", "CrashLoopBackOff")
    assert site.evict("shop-0") == 200


def test_a_mirror_that_cannot_reach_its_source_is_not_ready():
    site = SimSite(1)
    site.create_cluster(nodes=1)
    site.create("Secret", "login", None, data={"word": "c2VjcmV0"})
    config = {"bootstrap.servers": "shop-4.shop.test.svc:9092", "security.protocol": "SASL_PLAINTEXT"}
    config |= {"sasl.mechanism": "PLAIN", "sasl.username": "copier"}
    secrets = {"sasl.password": {"name": "login", "key": "word"}}
    site.create("RafkaMirror", "east", spec={"config": config, "secrets": secrets})
    site.reaches("RafkaMirror", "east", "Waiting", "shop-4")
    site.idle()
    assert sum("mirror east" in line for line in site.log) == 1
    site.edit("RafkaMirror", "east", spec={"paused": True})
    site.reaches("RafkaMirror", "east")


@pytest.mark.long
def test_a_smaller_resource_first_starts_the_voters_of_its_claims():
    site = SimSite(1)
    scenarios.begin(site, nodes=5, voters=5)
    site.stop_load()
    for nodes in (1, 3):
        site.delete("RafkaCluster", "shop")
        site.until(lambda: not site.pods(), "the pods to go")
        site.create_cluster(nodes=nodes)
        site.settles(*(("Waiting", "those of several nodes") if nodes == 1 else ()))
    scenarios.end(site)


@pytest.mark.long
def test_a_topic_that_needs_a_leaving_node_is_named():
    site = SimSite(1)
    site.create_cluster(nodes=4)
    site.create("RafkaTopic", "wide", spec={"replicas": 4})
    site.reaches("RafkaTopic", "wide")
    site.edit_cluster(nodes=3)
    site.settles("Waiting", "lower the topic's replicas")
    assert re.fullmatch(r"[^-]*wide[^`]*", site.state("RafkaCluster", "shop")[1])
    site.edit("RafkaTopic", "wide", spec={"replicas": 3})
    site.settles()


@pytest.mark.long
def test_kubectls_restart_is_a_roll():
    site = SimSite(1)
    scenarios.begin(site)
    before = site.pods()
    site.edit("StatefulSet", "shop", spec={"template": {"metadata": {"annotations": {RESTARTED: "now"}}}})
    site.edit_cluster(nodes=4)
    scenarios.end(site)
    assert not site.pods().items() & before.items()


@pytest.mark.long
def test_a_user_follows_its_secret_and_a_new_cluster():
    site, password = SimSite(1), 'a "b" \\c'
    site.create_cluster(nodes=1)
    site.create("RafkaUser", "app", spec={"authentication": {"type": "scram-sha-512"}})
    site.reaches("RafkaUser", "app")
    site.edit("Secret", "app", data={"password": b64encode(password.encode()).decode(), "own": "YQ=="})
    site.until(lambda: site.can_log_in("app", password), "the new password")
    texts = texts_of(site.get("Secret", "app"))
    assert texts["sasl.jaas.config"].endswith(r'password="a \"b\" \\c";')
    assert texts["client.properties"].endswith(r'password="a \\"b\\" \\\\c";' + "\n")
    assert texts["own"] == "a"
    change = ContentsAction(
        "change", "user", "app", "", CredentialEdit("SCRAM-SHA-512", Secret("as in a backup"))
    )
    assert site.perform(lambda client: perform_actions(client, [change], client.entropy)) == []
    site.delete("RafkaCluster", "shop")
    site.until(lambda: not site.pods(), "the pods to go")
    site.create_cluster(nodes=1)
    site.settles()
    site.until(lambda: site.can_log_in("app", password), "the Secret's password")
    site.edit_cluster(config={"sasl.enabled.mechanisms": "SCRAM-SHA-256"})
    site.reaches("RafkaUser", "app", "Waiting", "lacks SCRAM-SHA-512")


def test_a_move_from_an_old_view_adds_no_replica(monkeypatch):
    """A broker still lists a replica that the last move has removed."""
    observe = operator_nodes.observe_cluster

    def old_view(topology):
        facts = yield from observe(topology)
        return evolve(facts, partitions=[evolve(one, replicas=(0, 1, 2, 4)) for one in facts.partitions])

    site = SimSite(1)
    site.create_cluster(nodes=5)
    site.create("RafkaTopic", "orders", spec={"replicas": 3})
    site.reaches("RafkaTopic", "orders")
    site.settles()
    before = site.facts().partitions[0].replicas
    monkeypatch.setattr(operator_nodes, "observe_cluster", old_view)
    site.edit_cluster(nodes=4)
    site.settles("Waiting", "replication factor")
    assert site.facts().partitions[0].replicas == before


def test_voters_change_without_a_restart():
    site = SimSite(1)
    scenarios.begin(site, nodes=5, voters=5)
    before = site.pods()
    site.edit_cluster(voters=3)
    scenarios.end(site)
    assert site.pods() == before


def test_a_compacted_topic_with_records_does_not_grow():
    site = SimSite(1)
    scenarios.begin(site)
    site.stop_load()
    site.edit("RafkaTopic", "orders", spec={"config": {"cleanup.policy": "compact"}})
    site.until(lambda: site.contents().topics["orders"].settings, "the compaction")
    site.edit("RafkaTopic", "orders", spec={"partitions": 4})
    site.reaches("RafkaTopic", "orders", "Refused", "rafka topic alter orders --partitions 4 --force")
    assert site.contents().topics["orders"].partitions == 3
