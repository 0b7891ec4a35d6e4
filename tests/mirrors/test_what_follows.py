"""Share groups, group settings, users, quotas and ACLs across a move, and the groups that a promotion waits for."""

import pytest

from rafka.admin.mirrors.failover import fail_over, promote
from rafka.admin.mirrors.findings import MoveOutcome, findings_without_source, program_findings
from rafka.admin.mirrors.forecast import compare_after_reversal
from rafka.admin.mirrors.inventory import ClusterInventory, group_progress, take_inventory
from rafka.admin.mirrors.procedure import MirrorSide
from rafka.admin.mirrors.reversal import reversal_findings
from rafka.client.errors import ClientError
from rafka.client.lineage.graph import LineageEdge, LineageGraph, LineageNode, topic_node_id
from rafka.client.script import call
from rafka.client.security.revocations import describe_user
from rafka.client.security.users import deletion, upsertion
from rafka.client.share.offsets import alter_start_offsets
from rafka.core.api.alter_user_scram_credentials_response import AlterUserScramCredentialsResponse
from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from rafka.core.api.consumer_group_heartbeat_response import ConsumerGroupHeartbeatResponse
from rafka.core.api.describe_user_scram_credentials_request import DescribeUserScramCredentialsRequest
from rafka.core.api.describe_user_scram_credentials_response import DescribeUserScramCredentialsResponse
from rafka.core.api.update_mirror_request import SourceEntity, SourceEntityValue
from rafka.core.config.resource_types import GROUP
from rafka.core.errors import ErrorCode
from rafka.core.metadata.mirrors.entities import local_entities, marked_entities
from rafka.core.metadata.mirrors.model import Mirror, MirrorAction
from rafka.core.node.mirrors.copier import PartitionCopier
from rafka.core.node.mirrors.rounds import Rounds
from rafka.core.security.acl.model import Acl, AclOperation, AclPermission, ResourceType
from rafka.core.shape import evolve
from rafka.sim.random_streams import RandomStream
from tests.mirrors.pair import cut, sites
from tests.mirrors.released_site import image, unfinalized
from tests.mirrors.steps import AUTHORIZED, FIRST, acls, act, commit, follow_back, mirrored, reading

pytestmark = pytest.mark.simulator
SHA_256 = "SCRAM-SHA-256"


def start_workers_at(site, offset):
    site.admin("group_offsets", "creates the offsets topic")
    site.script(lambda _: alter_start_offsets(1, "workers", [(FIRST, offset)]))
    site.world.pass_time(700)


def workers_start(site):
    return site.script(group_progress)["workers"].offsets[FIRST]


def set_group(site, group_id, settings):
    site.admin("alter_configs", group_id, settings, kind=GROUP)


def change_user(site, request):
    (result,) = site.script(lambda _: call(request, AlterUserScramCredentialsResponse)).results
    assert not result.error_code


def set_password(site, user, password):
    change_user(site, upsertion(user, SHA_256, password, RandomStream(1, f"{site.name} {user} {password}")))


def entities(site):
    site.world.pass_time(2500)
    return local_entities(image(site))


def test_a_share_group_follows_within_the_copied_records_and_keeps_its_own_progress():
    east, west = mirrored()
    for offset, copied in ((1, 1), (50, 2), (0, 0)):
        start_workers_at(east, offset)
        assert (workers_start(west), west.status().notices) == (copied, [])
    start_workers_at(west, 2)
    assert workers_start(west) == 2
    assert "the share group workers keeps its own offset 2 in t-0" in west.status().notices[0]


def test_a_share_group_does_not_skip_the_records_that_replace_those_of_a_lost_source():
    east, west = mirrored(groups_exclude="workers")
    mend = cut(east, west)
    east.write("t", b"lost", b"lost", b"lost")
    start_workers_at(east, 5)
    west.drive(fail_over("m"))
    mend()
    assert "workers" in follow_back(east, west).groups
    assert workers_start(east) == 2


def test_a_promotion_waits_for_a_group_whose_dead_member_is_still_listed():
    east, west = mirrored()
    commit(east, 1)
    join = ConsumerGroupHeartbeatRequest(
        group_id="g",
        member_id="dead",
        rebalance_timeout_ms=1000,
        subscribed_topic_names=["t"],
        topic_partitions=[],
    )
    assert not west.script(lambda _: call(join, ConsumerGroupHeartbeatResponse)).error_code
    commit(east, 2)
    assert "the group g has members here" in west.status().notices[0]
    with pytest.raises(ClientError, match="the group g is behind the source in t-0"):
        west.drive(promote("m"), east, 2000)
    assert east.write("t", b"the source was not made read-only") == 2
    west.drive(promote("m"), east, 60_000)
    assert west.admin("group_offsets", "g") == {FIRST: 2}


def test_group_settings_follow_but_never_replace_this_clusters_own():
    east, west = mirrored()
    set_group(east, "workers", {"share.isolation.level": "read_committed"})
    set_group(east, "both", {"share.auto.offset.reset": "earliest"})
    own = {"both": {"share.delivery.count.limit": "3"}, "local": {"share.delivery.count.limit": "4"}}
    for group_id, settings in own.items():
        set_group(west, group_id, settings)
    entities(west)
    assert image(west).group_configs == own | {"workers": {"share.isolation.level": "read_committed"}}
    assert west.status().notices == [
        "the settings of the group both cannot be copied: this cluster has its own"
    ]
    set_group(east, "workers", {"share.isolation.level": None})
    entities(west)
    assert (image(west).group_configs, marked_entities(image(west), "m")) == (own, [])


def test_a_promotion_takes_the_latest_group_settings_along():
    east, west = mirrored()
    set_group(east, "workers", {"share.auto.offset.reset": "earliest"})
    west.drive(promote("m"), east)
    assert image(west).group_configs == {"workers": {"share.auto.offset.reset": "earliest"}}


def test_group_settings_follow_after_an_upgrade_that_nobody_has_finalized():
    east, west = mirrored()
    set_group(west, "workers", {"share.auto.offset.reset": "earliest"})
    north = unfinalized(east.world, 200)
    north.follow(west)
    assert (entities(north), marked_entities(image(north), "m")) == ({}, [])
    north.restart_upgraded()
    north.until(lambda: entities(north) == entities(west) != {})


def test_users_and_quotas_follow_on_request_and_what_changes_after_a_failover_follows_back():
    east, west = sites(1, 1, **AUTHORIZED | {"super.users": "User:ANONYMOUS;User:root"})
    east.admin("create_topic", "t")
    for user in ("ann", "leaver", "root", "twice"):
        set_password(east, user, "first")
    set_password(west, "twice", "of the west")
    east.admin("alter_client_quotas", {"user": "ann"}, {"producer_byte_rate": 1000.0})
    own = entities(west)
    west.follow(east)
    assert entities(west) == own
    act(west, MirrorAction.ALTER, users_include=".*", quotas_enable="true")
    at_east = entities(east)
    assert entities(west) == {key: content for key, content in at_east.items() if key != "user:root"} | own
    assert west.status().notices == ["the user twice cannot be copied: this cluster has its own"]

    west.drive(fail_over("m"))
    set_password(west, "ann", "second")
    change_user(west, deletion("leaver", SHA_256))
    west.admin("alter_client_quotas", {"user": "ann"}, {"producer_byte_rate": None})
    follow_back(east, west)
    kept = {key: at_east[key] for key in ("user:root", "user:twice")}
    assert entities(east) == kept | {"user:ann": entities(west)["user:ann"]}
    assert entities(east)["user:ann"] != at_east["user:ann"]


def test_a_copied_password_ends_the_sessions_of_the_one_that_it_replaces():
    def revoked_at_ms():
        return west.script(lambda _: describe_user("User:ann")).revoked_at_ms

    east, west = sites(1, 1, **AUTHORIZED)
    set_password(east, "ann", "first")
    west.follow(east)
    act(west, MirrorAction.ALTER, users_include=".*")
    assert "user:ann" in entities(west)
    assert revoked_at_ms() == 0
    set_password(east, "ann", "second")
    west.until(revoked_at_ms)


@pytest.mark.parametrize("has_authorizer", [True, False])
def test_keys_need_cluster_action_and_an_authorizer(has_authorizer):
    open_cluster = {"super.users": "", "allow.everyone.if.no.acl.found": "true"}
    east, west = sites(1, 1, **(AUTHORIZED | open_cluster if has_authorizer else {}))
    set_password(east, "ann", "secret")
    if has_authorizer:
        rights = (AclOperation.DESCRIBE, AclOperation.DESCRIBE_CONFIGS, AclOperation.ALTER)
        east.admin(
            "create_acls",
            [Acl("User:ANONYMOUS", right, ResourceType.CLUSTER, "kafka-cluster") for right in rights],
        )

    def describe(**flags):
        request = DescribeUserScramCredentialsRequest(users=None, **flags)
        return east.script(lambda _: call(request, DescribeUserScramCredentialsResponse))

    assert describe(with_salts=True).results[0].credential_infos[0].stored_key == b""
    refused = describe(with_keys=True)
    assert (refused.error_code, refused.results) == (ErrorCode.CLUSTER_AUTHORIZATION_FAILED, [])
    west.follow(east, users_include=".*")
    assert entities(west) == {}
    assert "ClusterAction" in west.status().problems[0]


def test_the_text_of_a_request_hides_a_copied_credential():
    entity = SourceEntity(key="user:ann", entity_content=[SourceEntityValue(name="1", text="4096 0a 0b 0c")])
    assert "user:ann" in repr(entity)
    assert "0b" not in repr(entity)


def test_what_the_other_cluster_has_removed_is_removed_or_named_by_a_reversal():
    east, west = sites(1, 1, **AUTHORIZED)
    for name in ("t", "deleted"):
        east.admin("create_topic", name)
    early, late, kept = (reading("t", who=who) for who in ("early", "late", "kept"))
    denial = reading("t", who="denied")._replace(permission=AclPermission.DENY)
    unselected = reading("private", ResourceType.GROUP)
    east.admin("create_acls", [early, late, kept, denial, unselected])
    west.follow(east, acls_enable="true", groups_exclude="private")
    assert acls(west) == {early, late, kept, denial}
    west.drive(promote("m"), east)
    west.admin("delete_acls", [early, denial])
    west.admin("delete_topic", "deleted")
    findings = east.drive(reversal_findings("m", {}, ()), west)
    assert {
        (finding.name, finding.outcome) for finding in findings if finding.outcome != MoveOutcome.FOLLOWS
    } == {
        (str(early), MoveOutcome.REMOVED),
        (str(denial), MoveOutcome.STAYS),
        ("deleted", MoveOutcome.STAYS),
    }
    assert early in acls(east)
    follow_back(east, west)
    west.admin("delete_acls", [late])
    assert acls(east) == {kept, denial, unselected}


def permission(principal, operation, kind=ResourceType.TOPIC, name="*"):
    return Acl(
        f"User:{principal}", operation, kind, "kafka-cluster" if kind is ResourceType.CLUSTER else name
    )


@pytest.mark.parametrize("operator", ["ANONYMOUS", "*"])
def test_a_reversal_locks_out_neither_its_operator_nor_the_nodes_nor_the_mirror(operator):
    """The operator is no super user, and has the permission on the topic by name or as one of all users."""
    east, west = sites(1, 1, **AUTHORIZED | {"super.users": "", "allow.everyone.if.no.acl.found": "true"})
    east.admin("create_topic", "t")
    on_cluster = {
        "ANONYMOUS": AclOperation.ALL,
        "node": AclOperation.CLUSTER_ACTION,
        "copier": AclOperation.DESCRIBE,
    }
    of_operator, of_node, of_copier, of_leaver = (
        permission(principal, AclOperation.ALL) for principal in (operator, "node", "copier", "leaver")
    )
    cluster_acls = {permission(who, operation, ResourceType.CLUSTER) for who, operation in on_cluster.items()}
    east.admin("create_acls", [*sorted(cluster_acls), of_operator, of_node, of_copier, of_leaver])
    west.follow(east, acls_enable="true")
    west.until(lambda: of_copier in acls(west))
    west.drive(fail_over("m"))
    west.admin("create_acls", [permission("ANONYMOUS", AclOperation.ALL, name="t")])
    west.admin("delete_acls", [of_operator, of_node, of_leaver])
    east.admin("create_topic", "t.unmirrored")
    east.write("t", b"never copied")

    assert follow_back(east, west).saved == {"t.unmirrored": 1}

    west.admin("delete_acls", [of_copier])
    remaining = acls(east)
    assert remaining >= {*cluster_acls, of_node, of_copier}
    assert (of_operator in remaining, of_leaver in remaining) == (operator != "*", False)


def test_a_reversal_predicts_what_its_mirror_copies_and_leaves_behind():
    east, west = sites(1, 1, **AUTHORIZED)
    east.admin("create_topic", "t")
    set_password(east, "ann", "first")
    east.admin("alter_client_quotas", {"user": "ann"}, {"producer_byte_rate": 1000})
    selection = {"topics_exclude": "private", "users_include": "ann|new", "groups_exclude": "local"}
    west.follow(east, acls_enable="true", quotas_enable="true", **selection)
    west.until(lambda: len(entities(west)) == 2)
    west.drive(fail_over("m"))
    west.admin("create_topic", "new", configs={"flush.ms": "1000", "retention.ms": "86400000"})
    west.admin("create_topic", "private")
    west.admin("create_acls", [reading("new"), reading("private")])
    west.admin("alter_client_quotas", {"user": "ann"}, {"producer_byte_rate": 2000})
    for name in ("ann", "new", "other"):
        set_password(west, name, "second")
    for group in ("readers", "local"):
        west.admin("alter_group_offsets", group, {FIRST: 0})

    def outcomes(comparison):
        return {(finding.kind, finding.name): finding.outcome for finding in comparison.findings()}

    predicted = east.drive(compare_after_reversal("m", {}, ()), west)
    assert {name for (_, name), outcome in outcomes(predicted).items() if outcome != MoveOutcome.FOLLOWS} == {
        "private",
        "new flush.ms=1000",
        "local",
        "other",
        str(reading("private")),
    }
    follow_back(east, west)
    east.world.pass_time(3000)
    actual = evolve(predicted, target=east.drive(take_inventory(MirrorSide.TARGET, predicted.moved)))
    assert outcomes(actual) == outcomes(predicted)


def test_without_the_source_group_settings_do_not_count_as_following_if_the_mirror_may_not_read_them():
    east, west = sites(1, 1, **AUTHORIZED | {"super.users": "", "allow.everyone.if.no.acl.found": "true"})
    rights = (AclOperation.ALTER, AclOperation.CLUSTER_ACTION)
    east.admin("create_acls", [permission("ANONYMOUS", right, ResourceType.CLUSTER) for right in rights])
    west.follow(east)
    west.until(lambda: west.status().notices)
    findings = findings_without_source(west.status(), [], ClusterInventory(), "it is down")
    assert [finding.outcome for finding in findings if finding.kind == "group settings"] == [
        MoveOutcome.STAYS
    ]


def test_an_outage_is_logged_once(monkeypatch):
    east, west = mirrored()
    logged, finish = [], Rounds.finish

    def recording_finish(rounds, now, **named):
        with monkeypatch.context() as patch:
            patch.setattr(
                type(rounds.node.out), "note", lambda *_, **fields: logged.append(fields["problem"])
            )
            finish(rounds, now, **named)

    monkeypatch.setattr(Rounds, "finish", recording_finish)
    east.hosts[0].process.kill()
    west.world.pass_time(20_000)
    assert "the source cannot be reached" in "".join(logged)
    assert len(logged) == len(set(logged))


def test_a_segment_size_that_only_an_old_kafka_accepts_is_raised_to_the_minimum():
    east, west = sites(1, 1)
    east.admin("create_topic", "t")
    image(east).topic_configs["t"] = {"segment.bytes": "100000"}
    west.follow(east)
    west.until(lambda: "t" in image(west).topics, 3000)
    assert image(west).own_config("t")["segment.bytes"] == str(1 << 20)


def test_schemas_that_the_selection_leaves_out_are_reported():
    east, west = sites(1, 1)
    for name in ("t", "_schemas"):
        east.admin("create_topic", name)
    west.follow(east, topics_include="t")
    west.until(lambda: "_schemas is not mirrored" in "".join(west.status().notices), 3000)
    act(west, MirrorAction.ALTER, topics_exclude="_schemas")
    assert west.status().notices == []


def test_records_in_an_old_format_are_reported_with_a_remedy(monkeypatch):
    east, west = mirrored()
    append = PartitionCopier._append_unread

    def with_old_message(copier, *arguments):
        # A short message of format 1: its offset, its size, a checksum, the format, and an empty key and value.
        copier._unread = (2).to_bytes(8) + (22).to_bytes(4) + bytes(4) + b"\1" + bytes(17)
        return append(copier, *arguments)

    monkeypatch.setattr(PartitionCopier, "_append_unread", with_old_message)
    east.write("t", b"three")
    west.until(lambda: "copy it with MirrorMaker 2" in "".join(west.status().problems), 3000)


def test_a_program_follows_only_with_all_its_topics_and_its_group():
    graph = LineageGraph()
    for name in ("orders", "private"):
        graph.add(LineageNode(topic_node_id(name), "topic", name))
    for name, topics in (
        ("whole", ["orders"]),
        ("split", ["orders", "private"]),
        ("excluded", ["orders"]),
        ("other", ["private"]),
    ):
        graph.add(LineageNode(name, "pipeline", name, group=name))
        for topic in topics:
            graph.connect(LineageEdge(topic_node_id(topic), name, "reads"))
    findings = program_findings(graph, Mirror("m", {"groups.exclude": "excluded"}), ["orders"], ["orders"])
    assert {finding.name: finding.outcome for finding in findings} == {
        "pipeline whole": MoveOutcome.FOLLOWS,
        "pipeline split": MoveOutcome.STAYS,
        "pipeline excluded": MoveOutcome.REPEATS,
    }
