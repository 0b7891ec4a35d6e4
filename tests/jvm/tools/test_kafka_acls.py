"""Kafka's `kafka-acls` manages the same ACLs as `rafka acl`."""

from rafka import testing
from tests.cli.command import CommandLine
from tests.core.node.security.acl_cases import SETTINGS
from tests.jvm.support import MARKS, tool

pytestmark = MARKS


def test_kafka_acls_adds_lists_and_removes(java):
    with testing.broker(settings=SETTINGS) as broker:
        cli = CommandLine(broker.bootstrap)

        def kafka_acls(words):
            return tool("AclCommand", "--bootstrap-server", broker.bootstrap, *words.split())

        producer = "--allow-principal User:alice --producer --topic shop. --resource-pattern-type prefixed"
        kafka_acls(f"--add {producer}")
        cli("acl explain --as alice produce,create shop.carts")
        denial = cli.json("acl add --for bob read shop.carts --deny --host 10.0.0.0/8")
        listed = kafka_acls("--list --topic shop.carts --resource-pattern-type match")
        assert "(principal=User:bob, host=10.0.0.0/8, operation=READ, permissionType=DENY)" in listed
        assert listed.count("User:alice") == 3
        kafka_acls(f"--remove --force {producer}")
        assert cli.json("acl list") == denial
