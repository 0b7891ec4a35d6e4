import json

import pytest

from rafka.client.receipts import trusted_keys, verify_consistency, verify_receipt
from tests.net.native.world import NativeWorld, hash_in


@pytest.fixture
def client():
    client = NativeWorld().dial()
    client.ok("CREATE t RECEIPTS", 500)
    return client


def document(lines):
    return json.loads(lines[0].partition("\r\n")[2])


def test_an_acknowledgement_is_a_receipt_that_later_heads_extend(client):
    lines = client.ok('APPEND t/0 RECEIPT "a" (KEY "k" VALUE "b")', 100)
    receipt, keys = document(lines), trusted_keys(document(client.ok("KEYS")))
    verify_receipt(receipt, keys)
    assert (receipt["offset"], receipt["hash"]) == (1, hash_in(lines[1]))
    client.world.produce("t", [b"from a Kafka client"])
    verify_consistency(
        document(client.ok(f"CONSIST t/0 {receipt['head']['size']}", 100)), receipt["head"], keys
    )
    proved = document(client.ok("PROVE t/0 2 RECORD", 100))
    verify_receipt(proved, keys)
    assert proved["head"] == document(client.ok("HEAD t/0"))
    assert "record" in proved


def test_what_cannot_be_proved_is_explained(client):
    client.ok("CREATE plain")
    unproven, done = client.ok('APPEND plain/0 RECEIPT "stored"', 100)
    assert unproven.startswith("* t UNPROVEN")
    assert "receipts" in unproven
    assert done.startswith("t OK [APPENDED 0 0")
    commands = ("HEAD plain/0", "PROVE t/0 5", "CONSIST t/0 9", "HEAD t/9")
    assert [client.code(one, 11_000) for one in commands] == ["NO CANNOT"] * 3 + ["NO NONEXISTENT"]
