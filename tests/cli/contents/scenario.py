"""One life of a team's files, which Rafka and Apache Kafka must both go through."""

import json
import tomllib

from confluent_kafka.admin import (
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    ConfigResource,
    ResourcePatternType,
    ResourceType,
)

from tests.cli.command import in_process
from tests.clients.support import admin_of, until

SHOP = """\
prefixes = ["shop"]
ignore = ["*-changelog"]
[cluster]
log.retention.ms = "3d"

[topics."shop.orders"]
partitions = 2
replication_factor = 1
settings.retention.ms = "7d"
settings."retention.bytes" = "1GiB"
settings."cleanup.policy" = ["delete", "compact"]
settings."min.cleanable.dirty.ratio" = 1
settings.preallocate = false

[topics."shop.carts"]

[users.shop-app]
password = { file = "secret.txt" }

[[acls]]
user = "shop-app"
operations = ["produce", "describe-configs"]
resources = "shop."
prefix = true

[[acls]]
user = "shop-app"
operations = "all"
resources = ["group:audit", "cluster"]
deny = true
host = "10.0.0.1"

[[quotas]]
user = "shop-app"
producer_byte_rate = "10MB"
request_percentage = 12.5

[[quotas]]
user = "<default>"
client_id = "batch"
consumer_byte_rate = 1000

[[quotas]]
ip = "10.0.0.1"
connection_creation_rate = 5
"""
STRIMZI = """\
apiVersion: kafka.strimzi.io/v1
kind: KafkaTopic
metadata:
  name: payments
  labels: {strimzi.io/cluster: prod}
spec:
  topicName: pay_ments
  partitions: 3
  replicas: 1
  config:
    retention.ms: 6.048e+08
    cleanup.policy: compact, delete
---
apiVersion: kafka.strimzi.io/v1beta2
kind: KafkaUser
metadata:
  name: till
spec:
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
      - resource: {type: topic, name: pay, patternType: prefix}
        operations: [Read, DescribeConfigs]
      - resource: {type: cluster}
        operation: IdempotentWrite
  quotas: {consumerByteRate: 2048}
---
apiVersion: v1
kind: Secret
metadata: {name: till}
data: {password: c2VjcmV0}
"""


class Team:
    """A directory of files, and the commands for it."""

    def __init__(self, folder, bootstrap, *options):
        self.folder, self.bootstrap, self.options = folder, bootstrap, options
        self.file = folder / "contents.toml"
        folder.mkdir(exist_ok=True)
        (folder / "secret.txt").write_text("secret\n")

    def run(self, *words, code=0):
        done = in_process(*words, "-b", self.bootstrap, *self.options)
        assert done.returncode == code, done.stdout + done.stderr
        return done

    def __call__(self, command, *options, code=0):
        return json.loads(self.run(command, self.folder, "--json", *options, code=code).stdout)

    def edit(self, old, new):
        assert old in self.file.read_text()
        self.file.write_text(self.file.read_text().replace(old, new))

    def converge(self, *options):
        """Return what `apply` has done, which the plan before has foretold, and after which the plan is empty."""
        planned = self("plan", *options, code=3)["actions"]
        assert self("apply", *options)["actions"] == planned
        assert self("plan", *options)["actions"] == []
        return summary(planned)


def summary(actions):
    return sorted({f"{one['verb']} {one['kind']} {one['name']}".strip() for one in actions})


def topic_names(judge):
    return set(judge.list_topics(timeout=60).topics)


def check_whole_life(bootstrap, folder):
    team, judge = Team(folder / "team", bootstrap), admin_of(bootstrap)
    team.file.write_text(SHOP)
    (team.folder / "payments.yaml").write_text(STRIMZI)
    assert len(team.converge()) == 12
    check_created(judge)
    check_export(team, Team(folder / "exported", bootstrap))
    check_refusals(team)
    check_large_batches(Team(folder / "large", bootstrap))
    team.run("topic", "create", "shop-counts-changelog")
    # Kafka confirms a creation before its broker lists the topic.
    until(lambda: "shop-counts-changelog" in topic_names(judge), "the topic is listed")
    before = topic_names(judge)

    team.run("topic", "config", "shop.orders", "--set", "retention.ms=5000", "--set", "segment.ms=7000000")
    team.edit("partitions = 2", "partitions = 4")
    team.edit('[topics."shop.carts"]', "")
    team.edit('["produce", "describe-configs"]', '"produce"')
    team.edit("request_percentage = 12.5", "")
    assert team.converge() == ["change topic shop.orders"]
    after = topic_names(judge)
    assert after == before, f"created {after - before}, and deleted {before - after}"
    assert team.converge("--prune") == [
        "delete acl User:shop-app",
        "delete topic shop.carts",
        "remove quota user=shop-app",
        "remove topic shop.orders",
    ]
    assert topic_names(judge) == before - {"shop.carts"}
    team.file.write_text('prefixes = ["shop"]')
    assert "delete user shop-app" in team.converge("--prune")
    assert set(judge.describe_user_scram_credentials().result(60)) == {"till"}


def check_created(judge):
    """librdkafka says what is there."""
    topics = judge.list_topics(timeout=60).topics
    assert [len(topics[name].partitions) for name in ("shop.orders", "shop.carts", "pay_ments")] == [2, 1, 3]
    for name in ("shop.orders", "pay_ments"):
        (answer,) = judge.describe_configs([ConfigResource("topic", name)]).values()
        assert answer.result(60)["retention.ms"].value == "604800000"
    everything = AclBindingFilter(
        ResourceType.ANY, None, ResourcePatternType.ANY, None, None, AclOperation.ANY, AclPermissionType.ANY
    )
    assert sorted(
        f"{one.principal} {one.permission_type.name} {one.operation.name} {one.resource_pattern_type.name} "
        f"{one.name} {one.host}"
        for one in judge.describe_acls(everything).result(60)
    ) == [
        "User:shop-app ALLOW DESCRIBE_CONFIGS PREFIXED shop. *",
        "User:shop-app ALLOW WRITE PREFIXED shop. *",
        "User:shop-app DENY ALL LITERAL audit 10.0.0.1",
        "User:shop-app DENY ALL LITERAL kafka-cluster 10.0.0.1",
        "User:till ALLOW DESCRIBE_CONFIGS PREFIXED pay *",
        "User:till ALLOW IDEMPOTENT_WRITE LITERAL kafka-cluster *",
        "User:till ALLOW READ PREFIXED pay *",
    ]
    users = judge.describe_user_scram_credentials().result(60)
    assert {name: len(one.scram_credential_infos) for name, one in users.items()} == {
        "shop-app": 2,
        "till": 1,
    }


def check_export(team, copy):
    text = team.run("export").stdout
    copy.file.write_text(f'prefixes = [""]\n{text}')
    assert copy("plan", "--prune") == {"actions": [], "kept": [], "problems": []}
    found = tomllib.loads(text)
    assert found["topics"]["pay_ments"]["settings"].keys() == {"cleanup.policy", "retention.ms"}
    assert found["cluster"]["log.retention.ms"] == 259_200_000
    assert (len(found["topics"]), len(found["users"]), len(found["acls"]), len(found["quotas"])) == (
        3,
        2,
        4,
        4,
    )
    assert json.loads(team.run("export", "--prefix", "pay", "--json").stdout).keys() == {"topics"}


def check_large_batches(team):
    """A controller takes 10,000 partitions in one request."""
    counts = {"a": 6000, "b": 6000, "huge": 2_000_000}
    team.file.write_text("".join(f"[topics.{name}]\npartitions = {n}\n" for name, n in counts.items()))
    found = team("plan", code=1)
    assert summary(found["actions"]) == ["create topic a", "create topic b"]
    assert [one["name"] for one in found["problems"]] == ["huge"]


def check_refusals(team):
    """Each names its line, and keeps --prune from deleting the topic that the file has lost."""
    for old, new, line, why in (
        ("settings.preallocate", "settings.preallocated", 13, "preallocated"),
        ('"7d"', '"a week"', 9, "a week"),
        ('"7d"', '"2w"', 9, "the units are ms, s, m (minutes), h and d"),
        ('"1GiB"', '"10Gi"', 10, '"10GiB"'),
        ('"7d"', '"0.4ms"', 9, "0.4ms"),
        ("settings.preallocate = false", "settings.min.insync.replicas = 2", 13, "1 replica would be fewer"),
        ("partitions = 2", "partitions = 1", 7, "cannot go back"),
        ("replication_factor = 1", "replication_factor = 2", 8, "2 brokers"),
    ):
        team.file.write_text(SHOP.replace(old, new).replace('[topics."shop.carts"]', ""))
        for command in ("plan", "apply"):
            found = team(command, "--prune", code=1)
            (problem,) = found["problems"]
            assert problem["place"] == f"{team.file}:{line}"
            assert why in problem["reason"]
        assert found["actions"] == []
        assert "delete topic shop.carts" in summary(found["kept"])
    team.file.write_text(SHOP)
