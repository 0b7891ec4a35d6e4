"""What masks hide beside their fields, and what they leave readable. tests/leaks follows derived topics."""

import pytest

import rafka.testing
from rafka.client import Acl, AclOperation, Admin, ClientSecurity, ResourceType
from rafka.web.clients import ClusterAccess
from tests.sql.running_views import sql
from tests.web.console.support import console_of

MASKED = "masked •••••"
ADA = '{"id": 7, "email": "ada@example.com", "city": "Oslo"}'


@pytest.fixture
def broker():
    with rafka.testing.broker(topics={"people": 1, "clicks": 1}) as running:
        yield running


def test_a_key_is_shown_only_if_it_cannot_be_the_masked_field(broker):
    broker.produce("people", ("ada@example.com", ADA), ("7", ADA), ("bo@example.com", None))
    broker.produce("clicks", ("home", '{"count": 1}'))
    with console_of(broker, masks=["email"]) as console:
        assert [row[3] for row in console.go("/topics/people", **{"from": "oldest"}).rows] == [
            MASKED,
            "7",
            MASKED,
        ]
        assert [len(console.go("/topics/people", key=key).rows) for key in ("7", "ada@example.com")] == [1, 0]
        assert console.go("/topics/clicks").rows[0][3] == "home"


def test_a_value_without_field_names_is_hidden_if_the_mask_names_its_topic(broker):
    for topic in ("people", "clicks"):
        broker.produce(topic, "7,ada@example.com")
    with console_of(broker, masks=["people:email"]) as console:
        assert [console.go(f"/topics/{topic}").values for topic in ("people", "clicks")] == [
            [MASKED],
            ["7,ada@example.com"],
        ]


def test_a_query_is_shown_unless_it_may_quote_the_field(broker):
    broker.produce("people", ADA)
    sql(broker, "CREATE MATERIALIZED VIEW one AS SELECT id FROM people WHERE email = 'ada@example.com'")
    sql(broker, "CREATE MATERIALIZED VIEW local AS SELECT id FROM people WHERE city = 'Oslo'")
    with console_of(broker, masks=["people:email"]) as console:
        assert "ada@" not in console.go("/views/one").html + console.go("/topics/_rafka_views/download").html
        assert "city = 'Oslo'" in console.go("/views/local").text


@pytest.mark.long
def test_sql_answers_about_a_topic_without_the_field(broker):
    broker.produce("clicks", ("a", '{"n": 1}'), ("b", '{"n": 2}'), ("a", None), ("ada@example.com", None))
    broker.produce("people", ADA)
    with console_of(broker, masks=["email"]) as console:

        def answer(query):
            return console.client.get("/sql", params={"query": query}, headers={"x-fragment": "1"}).text

        assert "[b]" in answer("SELECT list(_key)::VARCHAR FROM latest(clicks)")
        assert "ada@" not in answer("SELECT _key FROM changes(clicks)")
        assert "has masked fields" in answer("SELECT id FROM people")


def test_without_the_whole_lineage_all_is_masked_until_the_user_has_the_named_permissions():
    settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin",
    }
    with rafka.testing.broker(sasl={"admin": "a", "console": "c"}, settings=settings) as broker:

        def security(user):
            login = broker.client_settings(user)
            return ClientSecurity({name: login[name] for name in login.keys() - {"bootstrap.servers"}})

        broker.produce("clicks", '{"page": "home"}')
        access = ClusterAccess(broker.bootstrap, security("console"))
        with (
            Admin(broker.bootstrap, security=security("admin")) as admin,
            console_of(broker, access=access, masks=["people:email"]) as console,
        ):
            admin.create_acls([Acl("User:console", AclOperation.READ, ResourceType.TOPIC, "clicks")])
            page = console.go("/topics/clicks")
            assert (page.values, "Describe on the cluster and on all topics" in page.text) == (
                [MASKED],
                True,
            )
            names = {ResourceType.CLUSTER: "kafka-cluster", ResourceType.TOPIC: "*", ResourceType.GROUP: "*"}
            admin.create_acls([Acl("User:console", AclOperation.DESCRIBE, *name) for name in names.items()])
            assert "home" in console.go("/topics/clicks").values[0]
