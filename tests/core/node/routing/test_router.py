"""The router: client identities, the chain of checks, and requests held during start-up."""

from rafka.core.api_rules import API_KEYS, FORWARDED, RULES, Family
from rafka.core.client_identity import ClientIdentity, ClientListener, identify
from rafka.core.config.settings import Settings
from rafka.core.effects import Reply
from rafka.core.events import Connected, Requested
from rafka.core.machine import Outbox
from rafka.core.node.routing.router import Router
from rafka.core.node.routing.stages import RequestStages, StageOrder
from rafka.core.node.routing.work_classes import ConnectionClassifier
from rafka.core.types import Now

NOW = Now(0, 0)
CLIENT = ClientIdentity(ClientListener("broker", 9092, "PLAINTEXT"), "127.0.0.1")


def router_of(chain=(), *, is_holding=False):
    """Return a router with two connections, and the list of (API name, client) that its handler fills."""
    out, settings = Outbox(), Settings.from_pairs({})
    classifier = ConnectionClassifier(out.scheduler)
    router = Router(lambda *_: False, RequestStages(out), {}, settings, classifier, is_holding=is_holding)
    handled = []

    def handle(event, client, _now):
        handled.append((RULES[event.api_key].api.name, client))

    router.add(RULES.values(), {Family.CONTROLLER: handle}, chain)
    router.connected(1, CLIENT)
    router.connected(2, CLIENT)
    return router, handled


def send(router, name, conn=1, client_id=None):
    key = API_KEYS[name]
    router.route(Requested(conn, 1, key, 0, client_id, RULES[key].api.request()), NOW)


def test_each_request_keeps_its_own_client_id():
    router, handled = router_of()
    for client_id in ("a", "b", None):
        send(router, "Metadata", client_id=client_id)
    assert [client.client_id for _, client in handled] == ["a", "b", None]
    assert handled[-1][1] == CLIENT


def test_checks_run_in_order_for_their_apis_until_one_takes_the_request():
    ran = []
    router, handled = router_of(
        [
            (lambda *_: bool(ran.append("first")), lambda _: True),
            (lambda *_: True, lambda rule: rule.has(FORWARDED)),
            (lambda *_: bool(ran.append("last")), lambda _: True),
        ]
    )
    send(router, "CreateTopics")
    assert (ran, handled) == (["first"], [])
    send(router, "Metadata")
    assert (ran, handled) == (["first", "first", "last"], [("Metadata", CLIENT)])


class Marker:
    """A stage that adds its mark to the client id of a request and to its response."""

    def __init__(self, stages, mark):
        self.stages, self.mark, self.seen = stages, mark, []

    def admit(self, request, _client, _now):
        self.seen.append(request.client_id)
        self.stages.amend(request, lambda body, _now: body + self.mark)
        return Requested(request.conn, 1, request.api_key, 0, request.client_id + self.mark, None)

    def disconnected(self, _conn):
        pass


def test_stages_replace_requests_in_order_and_amend_responses_in_reverse():
    router, _ = router_of()
    stages = router.stages
    stages.add(StageOrder.AUTHORIZATION, last := Marker(stages, "a"))
    stages.add(StageOrder.QUOTA, Marker(stages, "q"))
    send(router, "Metadata", client_id="")
    send(router, "Metadata", conn=2, client_id="")
    router.disconnected(2)
    assert last.seen == ["q", "q"]
    assert stages.amended([Reply(1, 7, ""), Reply(1, 1, "")]) == [Reply(1, 7, ""), Reply(1, 1, "aq")]
    assert not stages.amendments


def test_a_starting_node_holds_all_but_early_and_forwarded_requests():
    router, handled = router_of(is_holding=True)
    send(router, "Metadata")
    send(router, "DeleteTopics", conn=2)
    send(router, "ApiVersions")
    send(router, "CreateTopics", conn=-5)
    router.disconnected(2)
    router.open(NOW)
    found = [(name, client.is_forwarded) for name, client in handled]
    assert found == [("ApiVersions", False), ("CreateTopics", True), ("Metadata", False)]


def test_a_client_gets_the_listener_that_accepted_it():
    pairs = {
        "listeners": "PLAINTEXT://127.0.0.1:0,INSIDE://127.0.0.1:0",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INSIDE:PLAINTEXT",
    }
    client = identify(Connected(1, "[::1]:5", "127.0.0.1", 7002, "INSIDE"), Settings.from_pairs(pairs))
    assert client == ClientIdentity(
        ClientListener("127.0.0.1", 7002, "INSIDE"), "::1", "User:ANONYMOUS", port=5
    )
