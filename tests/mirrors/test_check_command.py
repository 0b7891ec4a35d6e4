"""`rafka mirror check`, the dry runs and the mistakes of `create`, between real brokers."""

import pytest

from rafka.core.config.properties import write_properties
from tests.cli.command import in_process
from tests.clients.support import until


def outcomes(result):
    return {(finding["kind"], finding["name"]): finding["outcome"] for finding in result["findings"]}


@pytest.mark.long
def test_the_report_names_what_stays_behind_also_without_the_source(operators, tmp_path):
    east, west = operators
    login = "--from-config", east.path
    wrong = tmp_path / "wrong.properties"
    wrong.write_text(
        east.path.read_text()
        .replace('password="', 'password="not-')
        .replace("sasl.password=", "sasl.password=not-")
    )
    assert "login refused" in west("mirror", "create", "dr", "--from-config", wrong, code=1).stderr
    too_long = "--topic", ",".join(["a-topic-with-a-long-name"] * 2000)
    assert (
        "topics.include has 49999 bytes" in west("mirror", "create", "dr", *login, *too_long, code=1).stderr
    )

    east.broker.create_user("app", "only-the-brokers-know")
    east.broker.create_user("other", "only-the-brokers-know")
    east("acl", "add", "--for", "app", "read", "orders")
    east("topic", "create", "private")
    east("topic", "config", "orders", "--set", "flush.ms=1000")
    for value in "abc":
        east.broker.produce("orders", value)
    east.consume(1)
    west("mirror", "create", "dr", *login, "--topic", "orders", "--users", "app")
    until(lambda: west.broker.committed("billing") == {("orders", 0): 1}, "the group has followed")
    app = tmp_path / "app.properties"
    app.write_text(
        write_properties(
            west.broker.client_settings(style="java")
            | {"sasl.jaas.config": east.broker.client_settings("app", style="java")["sasl.jaas.config"]}
        )
    )
    logged_in = in_process("topic", "list", "-b", west.broker.bootstrap, "--command-config", app)
    assert logged_in.returncode == 0, logged_in.stderr
    reported = outcomes(west.json("mirror", "check", "dr", *login))
    assert {
        ("topic", "orders"): "follows",
        ("topic", "private"): "stays behind",
        ("topic setting", "orders flush.ms=1000"): "stays behind",
        ("group", "billing"): "follows",
        ("user", "app"): "follows",
        ("user", "other"): "stays behind",
    }.items() <= reported.items()
    assert [outcome for (kind, name), outcome in reported.items() if kind == "acl" and "app" in name] == [
        "stays behind"
    ]
    assert outcomes(west.json("mirror", "promote", "dr", *login, "--dry-run")) == reported
    assert (
        "user other: cannot log in here" in west("mirror", "check", "dr", *login, "--strict", code=1).stdout
    )
    until(lambda: west.json("mirror", "describe", "dr")["point_age_seconds"] is not None, "there is a point")
    alone = outcomes(west.json("mirror", "failover", "dr", "--dry-run"))
    assert (alone["group", "billing"], alone["acl", "*"]) == ("repeats", "stays behind")
    assert west.json("mirror", "list")[0]["state"] == "mirroring"

    assert "warning: stays behind: user other" in west("mirror", "promote", "dr", *login).stderr
    west.broker.create_user("newcomer", "only-the-brokers-know")
    assert outcomes(east.json("mirror", "reverse", "dr", "--from-config", west.path, "--dry-run")) == {
        ("topic", "orders"): "follows",
        ("group", "billing"): "follows",
        ("user", "admin"): "follows",
        ("user", "rafka-node"): "follows",
        ("user", "app"): "follows",
        ("user", "newcomer"): "stays behind",
    }
    assert east.json("mirror", "list") == []
    assert "only-the-brokers-know" not in east.said + west.said


def test_a_strict_check_passes_between_two_secure_clusters(operators):
    east, west = operators
    west("mirror", "create", "dr", "--from-config", east.path)
    until(lambda: west.json("mirror", "list")[0]["lag_seconds"] is not None, "the mirror has caught up")
    assert (
        "user admin: a super user"
        in west("mirror", "check", "dr", "--from-config", east.path, "--strict").stdout
    )


def test_a_check_names_the_permission_that_consistent_points_need(operators, tmp_path):
    east, west = operators
    east.broker.create_user("copier", "only-the-brokers-know")
    for right in ("read,describe-configs orders", "describe group:* cluster"):
        east("acl", "add", "--for", "copier", *right.split())
    login = tmp_path / "copier.properties"
    login.write_text(write_properties(east.broker.client_settings("copier", style="java")))
    west("mirror", "create", "dr", "--from-config", login, "--topic", "orders")
    until(lambda: "Write on" in str(west.json("mirror", "describe", "dr")["point_problem"]), "it is denied")
    warning = west("mirror", "check", "dr", "--from-config", east.path).stderr
    assert "Write on the transactional id __consistent_points" in warning
