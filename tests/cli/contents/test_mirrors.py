"""Mirrors in the files of `rafka plan`, `apply` and `export`."""

import json
import tomllib

import pytest

from rafka import testing
from tests.cli.command import in_process
from tests.cli.contents.scenario import Team
from tests.clients.support import until

MIRROR = """\
prefixes = [""]
[topics]
[mirrors.east.settings]
bootstrap.servers = "{bootstrap}"
bytes.per.second = "1MB"
security.protocol = "SASL_SSL"
sasl.mechanism = "{mechanism}"
sasl.username = "{user}"
sasl.password = {{ file = "secret.txt" }}
"ssl.truststore.certificates" = {{ file = '{authority}' }}
"""


def test_the_life_of_a_mirror(tmp_path):
    with testing.broker(secure=True, topics={"orders": 1}) as east, testing.broker() as west:
        team, login = Team(tmp_path / "team", west.bootstrap), east.client_settings()
        team.file.write_text(
            MIRROR.format(
                bootstrap=east.bootstrap,
                mechanism=login["sasl.mechanism"],
                user=login["sasl.username"],
                authority=login["ssl.ca.location"],
            )
        )

        def described():
            return json.loads(team.run("mirror", "describe", "east", "--json").stdout)

        assert team.converge("--prune") == ["create mirror east"]
        until(lambda: described()["problems"], "the wrong password is refused")
        (team.folder / "secret.txt").write_text(login["sasl.password"])
        assert "--set-passwords sets those of 1 mirror" in team.run("plan", team.file).stderr
        assert login["sasl.password"] not in team.run("apply", team.file, "--set-passwords").stdout
        until(lambda: "orders" in team.run("topic", "list").stdout, "the topic is copied")
        assert team("plan", "--prune") == {"actions": [], "kept": [], "problems": []}

        by_name = east.bootstrap.replace("127.0.0.1", "localhost")
        copy = Team(tmp_path / "copy", west.bootstrap)
        copy.file.write_text('prefixes = [""]\n' + team.run("export").stdout)
        assert tomllib.loads(copy.file.read_text()).keys() == {"prefixes", "mirrors"}
        assert copy("plan", "--prune")["actions"] == []
        copy.edit(east.bootstrap, by_name)
        assert "needs sasl.password" in copy("plan", code=1)["problems"][0]["reason"]

        team.run("mirror", "pause", "east")
        team.edit(east.bootstrap, f"{east.bootstrap}, {by_name}")
        team.edit('bytes.per.second = "1MB"', 'groups.include = ["a.*", "b"]')
        assert team.converge("--prune") == ["change mirror east", "remove mirror east"]
        assert described()["state"] == "paused"
        team.file.write_text(team.file.read_text() + "[mirrors.east]\npaused = false")
        assert (team.converge(), described()["state"]) == (["change mirror east"], "mirroring")
        team.edit("groups.include", 'topic.prefix = "e."\ngroups.include')
        (problem,) = team("plan", code=1)["problems"]
        assert (problem["reason"], problem["place"][-2:]) == ('topic.prefix is "", and cannot change', ":5")

        team.file.write_text('prefixes = [""]\n[mirrors]\n[topics.orders]')
        for command in ("plan", "apply"):
            assert "orders still follows it" in team(command, "--prune", code=1)["problems"][0]["reason"]
        team.run("mirror", "failover", "east")
        copy.edit(by_name, east.bootstrap + "," + by_name)
        copy.edit("[mirrors.east]", "[mirrors.east]\npaused = false")
        assert [one["reason"] for one in copy("plan", code=3)["actions"]] == [
            "bytes.per.second unset -> 1000000"
        ]
        team.run("topic", "config", "orders", "--set", "read.only=true")
        assert team.converge("--prune") == ["delete mirror east"]
        settings = tomllib.loads(team.run("export").stdout)["topics"]["orders"]["settings"]
        assert settings == {"read.only": "true"}


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ('topics.includ = "a"', ":3: mirrors.m.settings.topics.includ: a mirror has no such setting"),
        ('topics.include = "("', ":3: mirrors.m.settings.topics.include: ( is no regular expression"),
        ('sasl.password = "plain"', ":3: mirrors.m.settings.sasl.password: "),
        ('sasl.username = "ann"', ":1: mirrors.m: PLAINTEXT does not use sasl.username"),
    ],
)
def test_a_mistake_names_its_line(tmp_path, line, said):
    (tmp_path / "m.toml").write_text(f'[mirrors.m.settings]\nbootstrap.servers = "127.0.0.1:1"\n{line}')
    done = in_process("plan", tmp_path / "m.toml")
    assert done.returncode == 1
    assert said in done.stderr
    assert "plain" not in done.stderr.replace(str(tmp_path), "")
