"""`rafka topic bounds`."""

from rafka import testing
from tests.cli.command import CommandLine


def test_the_topics_outside_the_bounds_of_the_cluster_and_of_tenants_are_listed(cli):
    assert cli("topic bounds").stdout.startswith("no topic policy")
    cli("tenant create acme")
    own = cli.json("tenant describe acme")["prefix"] + "wide"
    cli("topic create forever --config retention.ms=-1")
    cli(f"topic create {own} --partitions 3 --config retention.ms=-1")
    cli("topic create usual")
    cli("broker config --set topic.ceilings=retention.ms:999999999")
    cli("tenant alter acme --set topic.ceilings=retention.ms:-1,partitions:2")
    found = cli.json("topic bounds")
    assert len(found["bounds"]) == 3
    assert [list(one.values()) for one in found["outside"]] == [
        [own, "3", "partitions", "ceiling", "2", "topic.ceilings of tenant 'acme'"],
        ["forever", "-1", "retention.ms", "ceiling", "999999999", "topic.ceilings of the cluster"],
    ]
    cli(f"topic delete forever {own}")
    assert cli("topic bounds").stdout.endswith("all topics comply with the topic policy\n")


def test_bounds_that_differ_between_the_brokers_files_are_shown_for_each():
    with testing.cluster(2, settings={"topic.floors": "segment.ms:1000"}) as cluster:
        cli = CommandLine(cluster.bootstrap)
        assert not cli("topic bounds").stderr
        cluster._settings["topic.ceilings"] = "partitions:8"
        cluster.nodes[1].restart()
        assert "the brokers' topic policies differ" in cli("topic bounds").stderr
        assert [one["from"] for one in cli.json("topic bounds")["bounds"]] == [
            "topic.floors of the cluster, on broker 1",
            "topic.ceilings of the cluster, on broker 2",
            "topic.floors of the cluster, on broker 2",
        ]
