import pytest

from rafka.core.api.delete_topics_request import DeleteTopicsRequest
from rafka.core.config.settings import Settings
from rafka.core.errors import ConfigError
from rafka.core.stored.partition_change_record import PartitionChangeRecord
from rafka.io.native_setup import with_native
from tests.net.native.world import SETTINGS, NativeWorld


def listed(lines):
    return [
        " ".join(line.split()[2:4])
        for line in lines
        if line.split()[2:3] in (["TOPIC"], ["DELETED"], ["RESET"])
    ]


def test_a_list_since_a_version_has_only_the_changes():
    world = NativeWorld()
    for name in ("a", "b", "c"):
        world.create(name)
    client = world.dial()
    lines = client.ok("LIST")
    assert listed(lines) == ["RESET", "TOPIC a", "TOPIC b", "TOPIC c"]
    version = int(lines[-2].split()[-1])
    assert listed(client.ok(f"LIST SINCE {version}")) == []
    world.connect().ask(DeleteTopicsRequest(topic_names=["b"], timeout_ms=1000), 5, wait_ms=100)
    world.create("d")
    assert listed(client.ok(f"LIST SINCE {version}")) == ["DELETED b", "TOPIC d"]
    assert listed(client.ok(f'LIST "*d" SINCE {version + 99}')) == ["RESET", "TOPIC d"]
    world.restart()
    assert listed(world.dial().ok(f"LIST SINCE {version}")) == ["RESET", "TOPIC a", "TOPIC c", "TOPIC d"]


def test_a_change_of_leaders_names_only_their_partitions(monkeypatch):
    world = NativeWorld()
    world.create("t", 4)
    client, image = world.dial(), world.node.image
    version = client.say("l LIST FOLLOW")[-1].split()[-1]

    def lose_leaders(*numbers):
        for number in numbers:
            change = PartitionChangeRecord(topic_id=image.topic("t").topic_id, partition_id=number, leader=-1)
            image._partition_change(change)
        image.offset += 1
        world.server.listener_protocols["NATIVE"].journal.on_metadata([], world.now)
        image.changes.clear()

    lose_leaders(3, 1)
    assert client.say()[1:-1] == ["* l LEADERS t (1 -1 3 -1)"]
    lose_leaders(0)
    assert client.say()[1:-1] == ["* l LEADERS t (0 -1)"]
    assert client.ok(f"LIST SINCE {version}")[1] == "* t LEADERS t (0 -1 1 -1 3 -1)"
    monkeypatch.setattr("rafka.net.native.topic_journal.CHANGES_MAX", 1)
    lose_leaders(0)
    assert listed(world.dial().ok(f"LIST SINCE {version}")) == ["RESET", "TOPIC t"]


def test_a_follower_hears_of_each_change_until_it_leaves():
    world = NativeWorld()
    client = world.dial()
    client.say("l LIST x* FOLLOW")
    world.create("xy", 2)
    world.create("other")
    assert listed(client.say()) == ["TOPIC xy"]
    client.close()
    assert not world.server.listener_protocols["NATIVE"].journal.followers


@pytest.mark.parametrize(
    ("settings", "why"),
    [
        ({"native.listeners": "TYPO"}, "TYPO is not in listeners"),
        ({"native.listeners": "plaintext"}, "is the first of listeners"),
        ({"inter.broker.listener.name": "NATIVE"}, "is a listener for other nodes"),
        ({"native.listeners": "WEB"}, "is named twice"),
        ({"native.websocket.origins": "https://app.example/page"}, "without a path"),
    ],
)
def test_a_wrong_listener_is_refused(settings, why):
    with pytest.raises(ConfigError, match=why):
        Settings.from_pairs(SETTINGS | settings)


def test_an_added_listener_is_protected_like_the_first():
    jaas = 'PlainLoginModule required user_alice="a-pw";'
    base = {
        "listeners": "IN://[::1]:1,ADMIN://127.0.0.1:2",
        "advertised.listeners": "IN://broker.example:1",
        "listener.security.protocol.map": "IN:SASL_PLAINTEXT,ADMIN:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.in.plain.sasl.jaas.config": jaas,
        "tenant.listeners": "IN:acme",
    }
    settings = Settings.from_pairs(with_native(Settings.from_pairs(base), {"NATIVE": (None, 3)}))
    added, told = settings.listeners[-1], settings.advertised_listeners[-1]
    assert (added.host, added.protocol, told.host, told.port) == (
        "::1",
        "SASL_PLAINTEXT",
        "broker.example",
        3,
    )
    assert settings.of_listener("NATIVE", "sasl.jaas.config", "PLAIN") == jaas
    assert settings.given["tenant.listeners"].endswith("NATIVE:acme")


@pytest.mark.parametrize(
    ("pattern", "names"),
    [("ab", ["ab"]), ("a", []), ("a*", ["ab", "aba"]), ("ab*ba", []), ("*b*a", ["aba"]), ("*a*a*a*", [])],
)
def test_a_star_in_a_pattern_stands_for_any_text(pattern, names):
    client = NativeWorld().dial()
    client.say("a CREATE ab", "b CREATE aba")
    assert listed(client.ok(f"LIST {pattern}"))[1:] == [f"TOPIC {name}" for name in names]


def test_a_topic_named_nil_is_listed_as_a_name():
    world = NativeWorld()
    world.create("NIL")
    assert listed(world.dial().ok("LIST"))[1:] == ['TOPIC "NIL"']
