"""`rafka quota` and the admin client's quota methods, against a broker."""

import pytest

from rafka.client import Admin, BrokerError, ClientQuota


def test_quotas_are_set_explained_and_removed(cli):
    cli("quota set --user User:alice producer_byte_rate=1.5MiB request_percentage=0.5")
    cli("quota set --default-user --client-id app producer_byte_rate=1 consumer_byte_rate=2MB/s")
    assert "nothing was changed" in cli("quota set --ip 10.0.0.1 connection_creation_rate=1 --dry-run").stdout
    assert cli.rows("quota explain --user alice --client-id app")[1:] == [
        ["producer_byte_rate", "1572864", "user=alice", "user=alice"],
        ["consumer_byte_rate", "2000000", "user=<default>,client-id=app", "user=alice,client-id=app"],
        ["request_percentage", "0.5", "user=alice", "user=alice"],
        ["controller_mutation_rate", "-", "-", "-"],
    ]
    cli("quota remove --user alice")
    cli("quota remove --user <default> --client-id app producer_byte_rate")
    assert cli.json("quota list") == [
        {"entity": {"user": None, "client-id": "app"}, "quota": "consumer_byte_rate", "value": 2_000_000}
    ]


@pytest.mark.parametrize(
    ("words", "code", "why"),
    [
        ("set producer_byte_rate=1", 2, "name an entity"),
        ("set --user a --default-user producer_byte_rate=1", 2, "not both"),
        ("set --user a --default-ip producer_byte_rate=1", 2, "cannot be combined"),
        ("set --user a producer_bytes_rate=1", 2, "did you mean producer_byte_rate?"),
        ("set --user a producer_byte_rate=1M", 2, "may end in"),
        ("set --user a producer_byte_rate=0", 2, "greater than 0"),
        ("set --user a producer_byte_rate=1 producer_byte_rate=2", 2, "twice"),
        ("set --ip db.example connection_creation_rate=1", 1, "not an IP address"),
        ("remove --user nobody", 1, "user=nobody has no quota"),
    ],
)
def test_mistakes_are_explained(cli, words, code, why):
    assert why in " ".join(cli(f"quota {words}", code).output.split())


def test_the_quotas_of_a_users_tenant_are_explained_too(cli):
    cli("tenant create limited --user tim --set producer_byte_rate=300")
    own = cli.json("tenant describe limited")["prefix"]
    cli("quota set --user tim producer_byte_rate=100")
    cli(f"quota set --user {own}tim producer_byte_rate=200")
    assert [row[1:3] for row in cli.rows("quota explain --user tim") if row[0] == "producer_byte_rate"] == [
        ["100", "user=tim"],
        ["200", f"user={own}tim"],
        ["300", "tenant=limited"],
    ]
    cli("quota remove --user tim")
    cli("tenant delete limited")


def test_the_library_manages_quotas(cli):
    entity = {"client-id": "library"}
    with Admin(cli.bootstrap) as admin:
        admin.alter_client_quotas(entity, {"producer_byte_rate": 5})
        assert admin.describe_client_quotas(entity) == [ClientQuota(entity, {"producer_byte_rate": 5})]
        with pytest.raises(BrokerError, match="whole number"):
            admin.alter_client_quotas(entity, {"producer_byte_rate": 0.5})
        admin.alter_client_quotas(entity, {"producer_byte_rate": None})
        assert admin.describe_client_quotas(entity) == []
