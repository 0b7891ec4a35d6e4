"""Each kind of listener says what is its own: clients are not told what brokers ask the controller, and the reverse."""

from rafka.core.api import APIS
from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.events import Connected
from rafka.core.types import ConnId
from tests.core.node.world import PORT, Client, World

REGISTRATION, HEARTBEAT, PRODUCE = 62, 63, 0


def told(world, listener):
    conn = ConnId(1 + len(world.clients))
    client = world.clients[conn] = Client(world, conn)
    world.server.handle(Connected(conn, "127.0.0.1:5", "127.0.0.1", PORT, listener), world.now)
    world.run()
    request = ApiVersionsRequest(client_software_name="a", client_software_version="1")
    return {one.api_key for one in client.ask(request).api_keys}


def test_brokers_find_the_controllers_apis_at_the_controllers_listener_alone() -> None:
    world = World(
        listeners=f"PLAINTEXT://127.0.0.1:{PORT},CONTROLLER://127.0.0.1:{PORT + 1}",
        controller_listener_names="CONTROLLER",
    )
    clients, brokers = told(world, "PLAINTEXT"), told(world, "CONTROLLER")
    assert {REGISTRATION, HEARTBEAT} <= brokers
    assert not {REGISTRATION, HEARTBEAT} & clients
    assert PRODUCE in clients - brokers
    for keys, listener in ((clients, "broker"), (brokers, "controller")):
        assert all(listener in APIS[key].listeners for key in keys)


def test_without_listeners_of_controllers_every_listener_is_for_clients() -> None:
    assert REGISTRATION not in told(World(), "PLAINTEXT")
