"""`rafka mirror` between real brokers, over TLS and a login, with librdkafka's clients."""

import pytest

from rafka import testing
from rafka.admin.mirrors.procedure import MirrorSide, at
from rafka.cli.mirror.source import clusters_of
from rafka.cli.network.errors import Unavailable
from rafka.core.config.properties import write_properties
from tests.cli.command import CommandLine
from tests.clients.support import until


def test_a_consumer_goes_on_across_a_failover_and_back(operators, tmp_path):
    east, west = operators
    east.broker.create_user("copier", "only-the-brokers-know")
    for right in ("read,describe-configs orders", "describe group:*"):
        east("acl", "add", "--for", "copier", *right.split())
    login = tmp_path / "copier.properties"
    login.write_text(write_properties(east.broker.client_settings("copier", style="java")))
    for value in "abc":
        east.broker.produce("orders", value)
    assert east.consume(1) == [b"a"]
    created = west("mirror", "create", "dr", "--from-config", login, "--topic", "orders", "--topic", "ordrs")
    assert created.stdout == "created mirror dr: 1 topic\n"
    assert [one.partition(" yet.")[0] for one in created.stderr.splitlines() if "warning" in one] == [
        "warning: ordrs selects no topic"
    ]
    until(lambda: west.broker.committed("billing") == {("orders", 0): 1}, "the group has followed")
    until(
        lambda: west.json("mirror", "describe", "dr")["partitions"][0]["end"] == 3,
        "the records have followed",
    )
    assert west.json("mirror", "verify", "dr", "--from-config", login)[0]["end"] == 3
    assert "--from-config" in west("mirror", "verify", "dr", code=2).stderr
    assert "paused" in west("mirror", "pause", "dr").stdout
    assert [one["state"] for one in west.json("mirror", "list")] == ["paused"]
    assert "mirror dr: it is paused" in west("health").stdout
    east.broker.produce("orders", "never copied")
    east("topic", "config", "orders", "--set", "read.only=true")
    until(lambda: "read.only" in east("topic", "config", "orders").stdout, "the source is read-only")
    assert "--force" in west("mirror", "promote", "dr", "--from-config", login, code=1).stderr
    assert "paused" in west("mirror", "promote", "dr", "--from-config", login, "--force", code=1).stderr

    for options in (["--dry-run"], []):  # the copier may not take consistent points
        assert "billing may skip work" in west("mirror", "failover", "dr", *options, code=1).stderr
    assert west.json("mirror", "failover", "dr", "--newest")["partitions"] == [
        {"topic": "orders", "partition": 0, "cut": 3}
    ]
    assert (
        "offsets 3 to 3, after the cut"
        in west("mirror", "verify", "dr", "--from-config", login, code=1).stderr
    )
    west.broker.produce("orders", "d")
    assert west.consume(3) == [b"b", b"c", b"d"]

    assert east.json("mirror", "reverse", "dr", "--from-config", west.path)["saved"] == {
        "orders.unmirrored": 1
    }
    assert "read-only at the source" in east("mirror", "promote", "dr", "--from-config", west.path).stdout
    east.broker.produce("orders", "e")
    assert east.consume(1) == [b"e"]
    west("mirror", "delete", "dr")
    assert west.json("mirror", "list") == []
    assert "only-the-brokers-know" not in east.said + west.said


@pytest.mark.parametrize(("options", "offset"), [((), 1), (("--newest",), 3)], ids=["default", "newest"])
@pytest.mark.long
def test_a_failover_repeats_the_work_whose_results_may_not_be_copied(operators, options, offset):
    east, west = operators
    for value in "abc":
        east.broker.produce("orders", value)
    east.consume(1)
    west("mirror", "create", "dr", "--from-config", east.path, "--set", "consistent.interval.ms=3600000")
    until(lambda: west.json("mirror", "describe", "dr")["point_age_seconds"] is not None, "there is a point")
    east.consume(2)
    until(lambda: west.broker.committed("billing") == {("orders", 0): 3}, "the group has followed")
    west("mirror", "pause", "dr")
    east.broker.produce("orders", "never copied")
    forecast = west("mirror", "failover", "dr", "--dry-run", *options).stdout
    assert ("go back to the consistent point" in forecast) == (not options)
    assert "an unknown number of offsets not copied" in west("mirror", "failover", "dr", "--dry-run").stdout
    west("mirror", "failover", "dr", *options)
    assert west.broker.committed("billing") == {("orders", 0): offset}


@pytest.mark.parametrize("remedy", ["give them up", "copy them"])
@pytest.mark.long_cases("copy them")
def test_a_failback_does_not_give_up_records_that_only_the_former_source_has_deleted(operators, remedy):
    east, west = operators
    for value in "abc":
        east.broker.produce("orders", value)
    west("mirror", "create", "dr", "--from-config", east.path)
    west("mirror", "promote", "dr", "--from-config", east.path)
    east("topic", "config", "orders", "--set", "read.only=false")
    east("topic", "trim", "orders", "--keep", "1")
    east("mirror", "reverse", "dr", "--from-config", west.path)
    for command in ("verify", "promote"):
        refusal = east("mirror", command, "dr", "--from-config", west.path, code=1).stderr
        assert "the source has the offsets 0 to 1, which are deleted here" in refusal
    if remedy == "give them up":
        west("topic", "config", "orders", "--set", "read.only=true")
        for force in ([], ["--force"]):
            said = east(
                "mirror", "promote", "dr", "--from-config", west.path, *force, code=int(not force)
            ).stderr
            assert "already read-only" in said
            assert "offsets 0 to 1" in said
        refusal = west("mirror", "reverse", "dr", "--from-config", east.path, code=1).stderr
        assert "orders-0 (offsets 0 to 1)" in refusal
        warning = west("mirror", "reverse", "dr", "--from-config", east.path, "--force").stderr
        assert "orders-0 (offsets 0 to 1)" in warning
        return
    east("topic", "delete", "orders", "--force")
    assert "follows only after" in east("mirror", "verify", "dr", "--from-config", west.path, code=1).stderr
    assert (
        "does not follow orders" in east("mirror", "promote", "dr", "--from-config", west.path, code=1).stderr
    )
    east("mirror", "reverse", "dr", "--from-config", west.path)
    east("mirror", "promote", "dr", "--from-config", west.path)
    assert east.consume(3) == [b"a", b"b", b"c"]


@pytest.mark.long
def test_a_dry_run_is_refused_if_the_reversal_would_be(operators):
    east, west = operators
    east.broker.produce("orders", "a")
    west("mirror", "create", "dr", "--from-config", east.path)
    west("mirror", "promote", "dr", "--from-config", east.path)
    east("topic", "delete", "orders", "--force")
    east.broker.produce("orders", "another")
    for options in (["--dry-run"], []):
        refusal = east("mirror", "reverse", "dr", "--from-config", west.path, *options, code=1).stderr
        assert "is not the topic that was mirrored" in refusal


def test_the_timeout_also_ends_the_retries_of_a_step():
    attempts = []

    def script(topology):
        attempts.append(topology)
        assert len(attempts) == 1
        raise Unavailable("no leader")

    with testing.broker() as broker, clusters_of(broker.bootstrap) as clusters, pytest.raises(Unavailable):
        clusters.run(at(MirrorSide.TARGET, script), timeout_s=0)


def test_a_refused_login_is_shown_and_acls_follow_once_it_is_mended(operators, tmp_path):
    east, west = operators
    wrong = east.broker.client_settings() | {"sasl.password": "not-this-one"}
    (tmp_path / "wrong.properties").write_text(write_properties(wrong))
    created = west("mirror", "create", "dr", "--from-config", tmp_path / "wrong.properties", "--acls", code=1)
    assert "login refused" in created.stderr
    for words in ("read orders", "alter cluster"):
        east("acl", "add", "--for", "ann", *words.split())
    west("acl", "add", "--for", "bob", "read", "orders")
    west("mirror", "alter", "dr", "--from-config", east.path, "--set", "refresh.interval.ms=50")

    def acls():
        return sorted((one["principal"], one["operation"]) for one in west.json("acl", "list"))

    until(lambda: acls() == [("User:ann", "read"), ("User:bob", "read")], "the topic's ACL has followed")
    east("acl", "remove", "--for", "ann", "read", "orders")
    until(lambda: acls() == [("User:bob", "read")], "its removal has followed")
    assert "not-this-one" not in west.said


def test_mistakes_are_refused_in_words():
    with testing.broker() as broker:
        cli = CommandLine(broker.bootstrap)
        for line, code, words in (
            ("create m", 2, "--from"),
            ("describe m", 1, "there is no mirror m"),
            ("failover m", 1, "there is no mirror m"),
            (f"create a/b --from {broker.bootstrap}", 1, "A mirror's name"),
            (f"create m --from {broker.bootstrap} --topic (", 1, "no regular expression"),
            (f"create m --from {broker.bootstrap} --topic t{{1,3}}", 1, "a comma ends the pattern t{1:"),
            (f"create m --from {broker.bootstrap} --rate fast", 1, "bytes.per.second"),
            (f"create m --from {broker.bootstrap} --set topic.include=a", 1, "topics.include"),
            (f"create m --from {broker.bootstrap} --acls", 1, "needs an authorizer"),
            (f"create m --from {broker.bootstrap}", 0, "the source has this cluster's id"),
            (f"create m --from {broker.bootstrap} --prefix p.", 1, "exists already"),
            ("alter m --set topic.prefix=p.", 1, "cannot change"),
            ("failover m --topic t", 1, "no topic of the mirror"),
        ):
            assert words in cli(f"mirror {line}", code).output
