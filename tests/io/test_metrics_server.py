"""The metrics server: the events it handles, those it passes on, and its timeouts."""

from base64 import b64encode

import attrs
import pytest

from rafka.core.effects import Close, Effect, Listen, Note, Pause, Resume, Send
from rafka.core.events import Connected, Disconnected, Event, Failed, Listening, Received, Synced
from rafka.core.record.stream import CpuSteps
from rafka.core.sweep import SWEEP_NS
from rafka.core.types import ConnId, File, MonoNs, Now, Token, WallMs
from rafka.io.metrics_server import CONNECTIONS_MAX, IDLE_NS, LISTEN_TOKEN, REQUEST_NS, MetricsServer
from rafka.net.http import HttpRequest, HttpResponse
from rafka.net.kafka.session import KafkaProtocol

GET = b"GET /healthz HTTP/1.1\r\nHost: here\r\n\r\n"
SCRAPE = GET.replace(b"/healthz", b"/metrics")
PAGES_AT, CLIENTS_AT = 9644, 9092


@attrs.define(eq=False)
class Broker:
    """The wrapped machine."""

    events: list[Event] = attrs.field(factory=list)
    effects: list[Effect] = attrs.field(factory=list)
    due: MonoNs | None = None

    def handle(self, event: Event, now: Now) -> None:
        self.events.append(event)

    def tick(self, now: Now) -> None:
        pass

    def drain(self) -> list[Effect]:
        effects, self.effects = self.effects, []
        return effects

    def deadline(self) -> MonoNs | None:
        return self.due


class Pages:
    def __init__(self, login: str | None) -> None:
        self.login = login
        self.refusal = ""
        self.is_broken = False
        self.steps_ns: list[int] = []

    def answer(self, request: HttpRequest, now: Now, process: object) -> CpuSteps[HttpResponse]:
        yield from self.steps_ns
        if self.is_broken:
            raise KeyError("what is not there")
        return HttpResponse(503 if request.path == "/readyz" else 200, request.path.encode())


class BrokerWithPages:
    def __init__(self, login: str | None = None) -> None:
        self.broker, self.pages, self.mono = Broker(), Pages(login), 0
        protocol = KafkaProtocol({18: (0, 4)})
        self.machine = MetricsServer(
            self.broker,
            protocol,
            self.pages,
            ("127.0.0.1", PAGES_AT),
            clock=lambda: self.mono,  # type: ignore[arg-type]
        )

    def turn(self, *events: Event) -> list[Effect]:
        now = Now(MonoNs(self.mono), WallMs(0))
        for event in events:
            self.machine.handle(event, now)
        self.machine.tick(now)
        return self.machine.drain()

    def listen(self) -> None:
        assert self.turn() == [Listen("127.0.0.1", PAGES_AT, LISTEN_TOKEN, "metrics")]
        (note,) = self.turn(Listening(LISTEN_TOKEN, "127.0.0.1", PAGES_AT))
        assert isinstance(note, Note)
        assert (note.name, note.fields["port"]) == ("pages served", PAGES_AT)


def listening() -> BrokerWithPages:
    world = BrokerWithPages()
    world.listen()
    return world


def guest(number: int, port: int = PAGES_AT) -> Connected:
    return Connected(ConnId(number), "127.0.0.1:5", "127.0.0.1", port)


def data(number: int, text: bytes) -> Received:
    return Received(ConnId(number), memoryview(bytearray(text)))


def sent(effects: list[Effect]) -> bytes:
    return b"".join(bytes(piece) for e in effects if isinstance(e, Send) for piece in e.pieces)  # type: ignore[arg-type]


def test_http_clients_are_answered_without_involving_the_broker() -> None:
    world = listening()
    assert world.turn(guest(1)) == []
    for _ in range(2):
        assert sent(world.turn(data(1, GET))).startswith(b"HTTP/1.1 200 OK\r\n")
    world.turn(Disconnected(ConnId(1), "gone"))
    assert world.broker.events == []
    assert world.machine.deadline() is None


@pytest.mark.parametrize(
    ("path", "login", "status", "is_shown"),
    [
        ("/metrics", "prometheus:pä:ss", 200, True),
        ("/metrics?x", "", 401, False),
        ("/metrics", "prometheus:pä", 401, False),
        ("/metrics", "other:pä:ss", 401, False),
        ("/healthz", "", 200, True),
        ("/readyz", "", 503, False),
        ("/readyz", "prometheus:pä:ss", 503, True),
    ],
)
def test_a_login_guards_names_and_lets_probes_through(
    path: str, login: str, status: int, is_shown: bool
) -> None:
    world = BrokerWithPages("prometheus:pä:ss")
    world.listen()
    header = b"Authorization: basic %b\r\n" % b64encode(login.encode()) if login else b""
    effects = world.turn(guest(1), data(1, b"GET %b HTTP/1.1\r\nHost: h\r\n%b\r\n" % (path.encode(), header)))
    head, _, body = sent(effects).partition(b"\r\n\r\n")
    assert (int(head.split()[1]), body == path.encode()) == (status, is_shown)
    assert (b"WWW-Authenticate: Basic" in head) == (status == 401)
    notes = [one.name for one in effects if isinstance(one, Note)]
    assert notes == ["metrics login failed"] * bool(login and not is_shown)


def test_large_pages_take_turns_one_after_the_other() -> None:
    world = listening()
    world.pages.steps_ns = [SWEEP_NS] * 2
    assert world.turn(*(event for n in (1, 2, 3) for event in (guest(n), data(n, SCRAPE)))) == [
        Pause(ConnId(n)) for n in (1, 2, 3)
    ]
    assert world.machine.deadline() == 0
    turns = [world.turn(Disconnected(ConnId(2), "gone")), world.turn(), world.turn(), world.turn()]
    assert [[one.conn for one in turn if isinstance(one, Send)] for turn in turns] == [[], [1], [], [3]]
    assert world.machine.deadline() == IDLE_NS


def test_a_request_during_the_rendering_of_a_page_ends_the_connection_after_it() -> None:
    world = listening()
    world.pages.steps_ns = [SWEEP_NS]
    assert world.turn(guest(1), data(1, SCRAPE)) == [Pause(ConnId(1))]
    effects = world.turn(data(1, SCRAPE))
    assert effects[0] == Resume(ConnId(1))
    assert sent(effects).count(b"HTTP/1.1 200 OK") == 1
    assert effects[-1] == Close(ConnId(1), "the end of HTTP")


def test_a_probe_does_not_wait_behind_a_scrape() -> None:
    world = listening()
    world.pages.steps_ns = [SWEEP_NS] * 2
    effects = world.turn(guest(1), data(1, SCRAPE), guest(2), data(2, GET))
    assert [one.conn for one in effects if isinstance(one, Send)] == [2]


def test_a_page_is_dropped_when_its_connection_times_out() -> None:
    world = listening()
    world.pages.steps_ns = [SWEEP_NS] * 2
    world.turn(guest(1), data(1, SCRAPE))
    world.mono = REQUEST_NS
    assert world.turn() == [Close(ConnId(1), "no request in time")]
    assert (world.turn(), world.machine.deadline()) == ([], None)


def test_all_else_is_the_brokers_and_its_effects_come_first() -> None:
    world = listening()
    events = [guest(2, CLIENTS_AT), data(2, GET), Synced(File("a"), Token(1)), Disconnected(ConnId(2), "x")]
    events += [Listening(Token(3), "h", 1), Failed(File("b"), Token(4), "sync", 5, "EIO")]
    world.broker.effects = [Close(ConnId(2), "because")]
    assert world.turn(*events) == [Close(ConnId(2), "because")]
    assert world.broker.events == events
    world.broker.due = MonoNs(77)
    assert world.machine.deadline() == 77


def test_a_request_that_drips_has_its_time_and_no_more() -> None:
    world = listening()
    world.mono = 5
    world.turn(guest(1), data(1, GET[:4]))
    due = 5 + REQUEST_NS
    for number in range(4, 14):
        world.mono += REQUEST_NS // 20
        assert world.turn(data(1, GET[number : number + 1])) == []
        assert world.machine.deadline() == due
    world.mono = due - 1
    assert world.turn() == []
    world.mono = due
    assert world.turn() == [Close(ConnId(1), "no request in time")]
    assert world.machine.deadline() is None
    assert world.turn(data(1, GET[14:])) == []  # bytes already in transit


def test_a_connection_without_a_request_is_closed_later() -> None:
    world = listening()
    world.turn(guest(1))
    world.mono = 3
    assert sent(world.turn(data(1, GET)))
    assert world.machine.deadline() == 3 + IDLE_NS
    world.mono = 3 + IDLE_NS
    assert [type(effect) for effect in world.turn()] == [Close]


def test_a_connection_over_the_limit_is_closed_until_another_leaves() -> None:
    world = listening()
    assert world.turn(*(guest(n) for n in range(1, CONNECTIONS_MAX + 1))) == []
    assert world.turn(guest(99)) == [Close(ConnId(99), "too many metrics connections")]
    assert world.turn(data(99, GET)) == []
    world.turn(Disconnected(ConnId(99), "closed"), Disconnected(ConnId(1), "gone"))
    assert world.turn(guest(100)) == []
    assert sent(world.turn(data(100, GET)))
    assert world.broker.events == []


def test_garbage_gets_its_answer_and_the_end() -> None:
    world = listening()
    send, close = world.turn(guest(1), data(1, b"\x00\x01garbage\r\n\r\n"))
    assert sent([send]).startswith(b"HTTP/1.1 400 ")
    assert close == Close(ConnId(1), "the end of HTTP")


def test_without_its_listener_the_broker_goes_on() -> None:
    world = BrokerWithPages()
    world.turn()
    (note,) = world.turn(Failed(File("127.0.0.1:9644"), LISTEN_TOKEN, "listen", 98, "Address already in use"))
    assert isinstance(note, Note)
    assert (note.level, note.name) == ("error", "pages not served")
    world.turn(guest(1, CLIENTS_AT))
    assert len(world.broker.events) == 1


def test_a_mistake_in_a_page_costs_the_page_alone() -> None:
    world = listening()
    world.pages.is_broken = True
    effects = world.turn(guest(1), data(1, GET))
    assert sent(effects).startswith(b"HTTP/1.1 500 ")
    assert any(isinstance(e, Note) and e.name == "page not made" for e in effects)
    world.pages.is_broken = False
    assert sent(world.turn(data(1, GET))).startswith(b"HTTP/1.1 200 ")
