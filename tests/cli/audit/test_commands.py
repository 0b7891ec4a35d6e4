"""`rafka audit` against a broker."""

import json

from rafka import testing
from rafka.client import Admin
from rafka.core.metadata.topics.names import AUDIT_TOPIC
from tests.cli.command import CommandLine
from tests.clients.support import until
from tests.core.node.security.acl_cases import SETTINGS


def test_a_cluster_without_the_log_says_how_to_get_one(cli):
    assert "audit.log.enable=true" in cli("audit show", 1).output
    assert "OFFSET:HASH" in cli("audit verify --head 7", 2).output


def test_entries_are_shown_as_text_and_the_chain_is_verified():
    settings = {name.replace("_", "."): text for name, text in SETTINGS.items()} | {
        "audit.log.enable": "true"
    }
    with (
        testing.broker(settings=settings) as broker,
        Admin(broker.bootstrap, client_id='a\n\x1b[2J" b=c') as admin,
    ):
        cli = CommandLine(broker.bootstrap)
        broker.wait_for(AUDIT_TOPIC)
        admin.create_topic("orders")
        until(lambda: cli("audit show --event request --resource orders").stdout, "the request is stored")
        (line,) = cli(
            "audit show --event request --user ANONYMOUS --resource orders --since 1h"
        ).stdout.splitlines()
        assert r'client_id="a\n\u001b[2J\" b=c" api=CreateTopics result=ok' in line
        assert cli("audit show --user alice").stdout == cli("audit show --tenant other").stdout == ""
        assert cli.json("audit show --event start")["node"] == 1
        head = cli.json("audit verify")["head"]
        assert "intact" in cli(f"audit verify --head {head}").stdout
        assert "the log was cut" in cli(f"audit verify --head 999{head}", 1).stdout
        assert not json.loads(cli(f"audit verify --head 0:{'0' * 64} --json", 1).stdout)["intact"]
