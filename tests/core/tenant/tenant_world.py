"""A broker in memory with the listeners ALPHA and BETA for two tenants, SNI and USERS for any, and one for the operator."""

from rafka.core.api import APIS
from rafka.core.api.metadata_request import MetadataRequest
from rafka.core.api_rules import API_KEYS
from rafka.core.events import Connected
from rafka.core.types import ConnId
from rafka.sim.protocol.requests import RequestBuilder
from rafka.sim.random_streams import RandomStream
from rafka.sim.tenants.client import creation, produce_request
from rafka.sim.tenants.listeners import tenant_change
from tests.core.node.world import PORT, Client, World

LISTENERS = {
    "listeners": "PLAINTEXT://h:9092,ALPHA://h:1,BETA://h:2,SNI://h:3,USERS://h:4",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,ALPHA:PLAINTEXT,BETA:PLAINTEXT,SNI:SSL,USERS:SSL",
    "advertised.listeners": "SNI://one.example.com:3",
    "tenant.listeners": "ALPHA:alpha,BETA:beta,SNI:@sni,USERS:@user",
}
AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:root",
}


class TenantWorld(World):
    def __init__(self, *tenants, **settings):
        small = {
            "log.retention.ms": "-1",
            "group.initial.rebalance.delay.ms": "0",
            "group.min.session.timeout.ms": "100",
            "transaction.state.log.num.partitions": "1",
            "share.coordinator.state.topic.num.partitions": "1",
        }
        super().__init__(**LISTENERS | small | settings)
        for name in tenants:
            assert self.change(name, id="new", admins="User:ANONYMOUS").error_code == 0

    def enter(self, listener="PLAINTEXT", user="", server_name=""):
        conn = ConnId(1 + len(self.clients))
        client = self.clients[conn] = Client(self, conn)
        principal = user and f"User:{user}"
        event = Connected(
            conn,
            "127.0.0.1:5000",
            "127.0.0.1",
            PORT,
            listener.upper(),
            principal=principal,
            server_name=server_name,
        )
        self.server.handle(event, self.now)
        return client

    def connect(self):
        return self.enter(user="root")

    def change(self, name, changes=(), **more):
        return self.connect().ask(tenant_change(name, dict(changes, **more))).responses[0]


def build(api, version=None, **known):
    """Return a valid request with some fields given, at any depth."""
    found = APIS[API_KEYS[api]]
    version = found.last_stable_version if version is None else version
    known = {f"{api}.{name}": content for name, content in known.items()}
    return RequestBuilder(found, version, known, RandomStream(1), 0).build()


def call(client, api, version=None, **known):
    version = client.world.node.served[API_KEYS[api]][1] if version is None else version
    return client.ask(build(api, version, **known), version, wait_ms=1000)


def create(client, name, partitions=1):
    return client.ask(creation(name, partitions)).topics[0]


def produce(client, topic_id, content=b"record"):
    return client.ask(produce_request(topic_id, content)).responses[0].partition_responses[0]


def topics_of(client):
    return sorted(one.name for one in client.ask(MetadataRequest(topics=None)).topics)
