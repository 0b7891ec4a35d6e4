"""`rafka health` for a user with few rights, on Rafka and on Apache Kafka: it says what it could not check."""

import json

import pytest

from rafka.client import Producer


@pytest.mark.long
def test_each_missing_right_is_named_and_a_live_transaction_is_never_taken_for_hanging(site):
    bob, topic = site.file(site.login("PLAIN", "bob")), site.topic()
    site.run("health --wait 60")

    def unchecked_after(rights):
        site.run(f"acl add --for bob {rights}")
        return json.loads(site.run("health --json --wait 30", config=bob).stdout)["unchecked"]

    with Producer(site.plain, transactional_id="live") as producer, producer.transaction():
        producer.send(topic, b"open")
        assert list(unchecked_after("describe cluster")) == ["some topics"]
        assert unchecked_after("describe *") == {
            "stuck and hanging transactions": "this user lacks Describe on all transactional ids"
        }
        site.run(f"acl add --for bob read {topic}")
        assert (
            "needs Describe on all ids"
            in site.run(f"txn list --hanging -t {topic}", config=bob, code=1).stderr
        )
        site.run(f"acl remove --for bob read {topic}")
        assert unchecked_after("describe transactional-id:*") == {
            "hanging transactions": "this user lacks Read on a topic with an open transaction"
        }
        assert unchecked_after(f"read {topic}") == {}
