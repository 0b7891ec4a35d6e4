"""A key stays in `encryption.key.ids` while any replica or the object store has records that need it."""

import pytest

from rafka.client.errors import BrokerError, NotAuthorized
from rafka.core.api import alter_configs_request as legacy
from rafka.core.api.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.security.encryption import KEY_IDS
from rafka.core.record.builder import Record
from rafka.core.security.acl.model import ResourceType
from rafka.core.shape import evolve
from rafka.core.store.failures import StoreFailure
from tests.core.node.tiering.tiered import CHECK_MS, VALUES, Tiered
from tests.core.node.topic_steps import A, B, alter, broker, restart, write
from tests.mirrors.pair import sites
from tests.mirrors.steps import AUTHORIZED, reading


def key_id(world, name):
    return world.node.partitions.keyring.ids[name]


def retirement(topic, operation, text):
    step = AlterableConfig(name=KEY_IDS, config_operation=operation, value=text)
    resource = AlterConfigsResource(resource_type=TOPIC, resource_name=topic, configs=[step])
    return IncrementalAlterConfigsRequest(resources=[resource])


def retire(world):
    """Ask to keep only the key b. Return the error message, or None."""
    request = retirement("jobs", 0, key_id(world, "b"))
    return world.connect().ask(request, wait_ms=5000).responses[0].error_message


def tiered(keys):
    """Return a broker whose twelve records have these keys. Only the last four are on its disk."""
    world = Tiered({"encryption_key": "a"}, encryption_keys=f"{A},{B}", remote_log_chunk_bytes="250")
    for offset, name in enumerate(keys):
        assert world.alter(encryption_key=name) is None
        world.write(offset)
    world.wait(3 * CHECK_MS)
    return world


@pytest.mark.parametrize("keys", ["babbbbbbbbbb", "bbbbbabbbbbb"])
def test_a_key_of_one_stored_record_can_go_only_after_that_record(keys):
    world = tiered(keys)
    assert "jobs-0 has records in the object store" in retire(world)
    after_record = keys.index("a") + 1
    world.delete_before(after_record)
    assert "in the object store" in retire(world), "its chunk is still decrypted as a whole"
    world.delete_before(after_record + 2)
    assert retire(world) is None
    restart(world, B)
    assert world.read(after_record + 2) == VALUES[after_record + 2 :]


def test_a_key_stays_until_the_whole_store_has_been_read():
    world = tiered("b" * 12)
    world.store.failing = StoreFailure.DENIED
    assert "cannot be read" in retire(world)
    world.store.failing = None
    world.stalled = []
    assert "repeat" in retire(world)
    world.unstall()
    world.stalled = []
    assert retire(world) is None


def test_a_count_from_before_another_change_of_the_key_is_not_used():
    world = tiered("b" * 12)
    world.stalled = []
    assert "repeat" in retire(world)
    world.unstall()
    world.alter(encryption_key="a")
    world.write(11)
    world.alter(encryption_key="b")
    assert "has records on broker" in retire(world)


def test_every_way_to_shorten_the_list_is_checked_unless_the_key_is_lost_already():
    world = broker()
    write(world, Record(b"k", b"old"))
    alter(world.connect(), encryption_key="b")
    settings = {"encryption.key": "b", KEY_IDS: key_id(world, "b")}
    configs = [legacy.AlterableConfig(name=name, value=text) for name, text in settings.items()]
    replacement = legacy.AlterConfigsResource(resource_type=TOPIC, resource_name="t", configs=configs)
    for request in (
        retirement("t", 0, key_id(world, "b")),
        retirement("t", 3, key_id(world, "a")),
        legacy.AlterConfigsRequest(resources=[replacement]),
    ):
        assert "t-0 has records on broker" in world.connect().ask(request).responses[0].error_message
    restart(world, B, "true")
    assert alter(world.connect(), encryption_key_ids=key_id(world, "b")) is None


@pytest.mark.simulator
def test_a_cluster_asks_every_replica():
    (site,) = sites(3, encryption_keys=f"{A},{B}")
    shorter = {KEY_IDS: site.nodes()[0].partitions.keyring.ids["b"]}
    for topic in ("used", "unused"):
        site.admin("create_topic", topic, configs={"encryption.key": "a"})
    site.has("used", 0)
    site.write("used", b"old")
    for topic in ("used", "unused"):
        site.admin("alter_configs", topic, {"encryption.key": "b"})
    site.world.pass_time(1000)
    with pytest.raises(BrokerError, match="used-0 has records"):
        site.admin("alter_configs", "used", shorter)
    site.hosts[2].crash(power=False)
    site.world.pass_time(15_000)
    with pytest.raises(BrokerError, match="broker 3"):
        site.admin("alter_configs", "unused", shorter)
    site.serve()
    site.world.pass_time(2000)
    site.admin("alter_configs", "unused", shorter)


@pytest.mark.simulator
def test_a_client_without_the_right_learns_nothing_about_the_records():
    access = AUTHORIZED | {"super.users": "User:ANONYMOUS", "allow.everyone.if.no.acl.found": "true"}
    (site,) = sites(3, encryption_keys=f"{A},{B}", **access)
    site.admin("create_topic", "t", configs={"encryption.key": "a"})
    site.has("t", 0)
    site.write("t", b"old")
    site.admin("alter_configs", "t", {"encryption.key": "b"})
    site.admin("create_acls", [reading("t", ResourceType.TOPIC)])
    site.world.pass_time(1000)
    for node in site.nodes():  # the nodes, which are anonymous too, had to be super users only to start
        policy = node.context.authorization.policy
        settings = evolve(policy.authorizer.settings, super_users=())
        policy.authorizer = evolve(policy.authorizer, settings=settings)
    with pytest.raises(NotAuthorized):
        site.admin("alter_configs", "t", {KEY_IDS: site.nodes()[0].partitions.keyring.ids["b"]})
