"""Requests for the active controller, carried in envelopes: both ends, and everything that may go wrong between them."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.core.api import APIS
from rafka.core.api.allocate_producer_ids_request import AllocateProducerIdsRequest
from rafka.core.api.allocate_producer_ids_response import AllocateProducerIdsResponse
from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.create_topics_response import CreatableTopicResult, CreateTopicsResponse
from rafka.core.api.describe_quorum_request import DescribeQuorumRequest
from rafka.core.api.describe_quorum_response import DescribeQuorumResponse, Node
from rafka.core.api.envelope_request import EnvelopeRequest
from rafka.core.api.envelope_response import EnvelopeResponse
from rafka.core.api_rules import FORWARDED, keys_with
from rafka.core.client_identity import ClientIdentity, ClientListener
from rafka.core.effects import Ask, Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Answered, Requested, Unanswered
from rafka.core.machine import Outbox
from rafka.core.message import decode, encode
from rafka.core.node.cluster.forwarder import TIMEOUT_MS, Forwarder
from rafka.core.node.routing.forward_errors import unanswered
from rafka.core.stored.default_principal_data import DefaultPrincipalData
from rafka.core.types import ConnId, MonoNs, Now

MS = 1_000_000
SERVED = {key: (APIS[key].first_version, APIS[key].last_stable_version) for key in keys_with(FORWARDED)}
CLIENT = ConnId(7)


class Scene:
    """The forwarders of a broker and a controller, and the envelopes between them."""

    def __init__(self, served=SERVED):
        self.ns = 0
        self.at = ("c", 9093)
        self.out, self.far_out = Outbox(), Outbox()
        self.broker = Forwarder(self.out, self, SERVED)
        self.controller = Forwarder(self.far_out, self, served)
        self.asks = []
        self.replies = []

    def address(self):
        return self.at

    @property
    def now(self):
        return Now(MonoNs(self.ns), 0)

    def look(self):
        for effect in self.out.drain():
            if isinstance(effect, Ask):
                self.asks.append(effect)
            elif isinstance(effect, Reply):
                self.replies.append(effect)

    def request(self, body, version=7, correlation=3, host="10.1.2.3"):
        event = Requested(CLIENT, correlation, body.API_KEY, version, "me", body)
        self.broker.forward(event, ClientIdentity(ClientListener("", 0), host), self.now)
        self.look()

    def inner(self):
        """Deliver the oldest envelope to the controller, and return its request."""
        (ask,) = self.asks[:1]
        data = encode(ask.request, 0)
        return self.controller.unwrap(
            Requested(ConnId(40), 5, EnvelopeRequest.API_KEY, 0, None, decode(EnvelopeRequest, 0, data))
        )

    def tell(self, body):
        """Answer the oldest request; None: it is not answered."""
        ask = self.asks.pop(0)
        event = Unanswered(ask.token, "lost") if body is None else Answered(ask.token, 0, body)
        self.out.answer(event, self.now)
        self.look()

    def back(self, reply):
        """Let an answer of the controller leave it and reach the broker."""
        (out,) = (one for one in self.controller.wrapped([reply]) if isinstance(one, Reply))
        assert (out.conn, out.correlation) == (40, 5)
        self.tell(decode(EnvelopeResponse, 0, encode(out.body, 0)))
        return out.body

    def wait(self, ms):
        until = self.ns + ms * MS
        while (at := self.out.alarms.next()) is not None and at <= until:
            self.ns = max(self.ns, at)
            assert self.out.alarms.pop_due(self.now.mono) == [self.broker.tick]
            self.broker.tick(self.now)
            self.look()
        self.ns = until


def creation(*names, timeout_ms=5_000):
    topics = [CreatableTopic(name=name, num_partitions=1, replication_factor=1) for name in names]
    return CreateTopicsRequest(topics=topics, timeout_ms=timeout_ms)


def created(*names, code=0):
    return CreateTopicsResponse(topics=[CreatableTopicResult(name=name, error_code=code) for name in names])


# ---- there and back ------------------------------------------------------------------------------


def test_a_request_comes_out_as_it_went_in_and_so_does_its_answer() -> None:
    scene = Scene()
    scene.request(creation("t"))
    found = scene.inner()
    assert (found.api_key, found.api_version, found.client_id) == (19, 7, "me")
    assert found.body == creation("t")
    scene.back(Reply(found.conn, found.correlation, created("t")))
    (reply,) = scene.replies
    assert (reply.conn, reply.correlation) == (CLIENT, 3)
    assert reply.body == created("t")


def test_the_envelope_has_the_principal_and_address_of_the_client() -> None:
    scene = Scene()
    for host, packed in (("10.1.2.3", b"\x0a\1\2\3"), ("fe80::1%eth0", b"\xfe\x80" + bytes(13) + b"\1")):
        scene.request(creation("t"), host=host)
        envelope = scene.asks.pop().request
        assert envelope.client_host_address == packed
        assert envelope.request_principal[:2] == b"\0\0"
        principal = decode(DefaultPrincipalData, 0, envelope.request_principal[2:])
        assert (principal.type, principal.name, principal.token_authenticated) == ("User", "ANONYMOUS", False)


@pytest.mark.parametrize("key", sorted(keys_with(FORWARDED)))
def test_every_version_of_every_api_goes_through(key) -> None:
    api = APIS[key]
    for version in range(api.first_version, api.last_stable_version + 1):
        scene = Scene()
        request = decode(api.request, version, encode(api.request(), version))
        scene.request(request, version=version)
        found = scene.inner()
        assert (found.api_version, found.body) == (version, request)
        response = decode(api.response, version, encode(api.response(), version))
        scene.back(Reply(found.conn, found.correlation, response))
        assert scene.replies[0].body == response


def test_answers_of_clients_pass_the_wrapping_untouched() -> None:
    scene = Scene()
    others = [Reply(ConnId(1), 1, created("a"))]
    assert scene.controller.wrapped(others) == others
    scene.request(creation("t"))
    scene.inner()
    assert scene.controller.wrapped(others) == others


# ---- a changed or missing controller ---------------------------------------------------------------


def test_an_answer_that_says_not_controller_anywhere_is_the_envelopes_error() -> None:
    scene = Scene()
    scene.request(creation("a", "b"))
    found = scene.inner()
    body = scene.back(Reply(found.conn, 3, created("a", "b", code=ErrorCode.NOT_CONTROLLER)))
    assert (body.error_code, body.response_data) == (ErrorCode.NOT_CONTROLLER, None)
    assert scene.replies == []


def test_not_controller_is_retried_at_the_new_controller() -> None:
    scene = Scene()
    scene.request(creation("t"))
    scene.at = ("d", 1)
    scene.tell(EnvelopeResponse(error_code=ErrorCode.NOT_CONTROLLER))
    assert scene.asks == []
    scene.wait(50)
    assert [ask.host for ask in scene.asks] == ["d"]
    found = scene.inner()
    scene.back(Reply(found.conn, 3, created("t")))
    assert len(scene.replies) == 1


def test_without_a_controller_a_request_waits_until_its_time_is_up() -> None:
    scene = Scene()
    scene.at = None
    scene.request(creation("a", "b", timeout_ms=1_000))
    scene.wait(990)
    assert scene.replies == []
    scene.wait(100)
    (reply,) = scene.replies
    assert [(one.name, one.error_code) for one in reply.body.topics] == [
        ("a", ErrorCode.REQUEST_TIMED_OUT),
        ("b", ErrorCode.REQUEST_TIMED_OUT),
    ]
    assert scene.out.alarms.next() is None


def test_a_request_without_a_time_of_its_own_waits_half_a_minute() -> None:
    scene = Scene()
    scene.request(creation("t", timeout_ms=0))
    assert scene.asks[0].timeout_ms == TIMEOUT_MS


def test_the_request_of_a_disconnected_client_is_not_retried() -> None:
    scene = Scene()
    scene.at = None
    scene.request(creation("t"))
    scene.broker.disconnected(CLIENT)
    scene.at = ("c", 1)
    scene.wait(1_000)
    assert (scene.asks, scene.replies) == ([], [])


# ---- malformed messages ----------------------------------------------------------------------------


def test_a_version_that_the_controller_does_not_speak_is_refused() -> None:
    scene = Scene(served={19: (2, 5)})
    scene.request(creation("t"))
    assert scene.inner() is None
    (reply,) = scene.far_out.drain()
    assert reply.body.error_code == ErrorCode.UNSUPPORTED_VERSION
    scene.tell(reply.body)
    assert scene.replies[0].body.topics[0].error_code == ErrorCode.UNSUPPORTED_VERSION


@pytest.mark.parametrize("data", [b"", b"\0\x13\0\7", b"\0\0\0\7" + bytes(20), b"\0\x3a\0\0" + bytes(20)])
def test_an_envelope_with_anything_else_in_it_is_refused(data) -> None:
    scene = Scene()
    outer = Requested(ConnId(40), 5, EnvelopeRequest.API_KEY, 0, None, EnvelopeRequest(request_data=data))
    assert scene.controller.unwrap(outer) is None
    assert [one.body.error_code for one in scene.far_out.drain()] == [ErrorCode.INVALID_REQUEST]


@settings(max_examples=200, deadline=None)
@given(
    data=st.binary(max_size=60), key=st.sampled_from(sorted(keys_with(FORWARDED))), version=st.integers(0, 8)
)
def test_whatever_bytes_an_envelope_holds_it_is_answered_or_understood(data, key, version) -> None:
    scene = Scene()
    request = key.to_bytes(2) + version.to_bytes(2) + data
    outer = Requested(ConnId(40), 5, EnvelopeRequest.API_KEY, 0, None, EnvelopeRequest(request_data=request))
    found = scene.controller.unwrap(outer)
    assert (found is None) == (len(scene.far_out.drain()) == 1)


@pytest.mark.parametrize("data", [b"", b"\0\0\0\4\0", b"\0\0\0\3\0\xff"])
def test_an_answer_that_is_not_understood_is_an_error_of_the_servers(data) -> None:
    scene = Scene()
    scene.request(creation("t"))
    scene.tell(EnvelopeResponse(response_data=data))
    assert scene.replies[0].body.topics[0].error_code == ErrorCode.UNKNOWN_SERVER_ERROR


@pytest.mark.parametrize("key", sorted(keys_with(FORWARDED)))
def test_every_api_has_an_answer_that_says_why_it_was_not_done(key) -> None:
    api = APIS[key]
    for version in range(api.first_version, api.last_stable_version + 1):
        request = decode(api.request, version, encode(api.request(), version))
        body = unanswered(key, version, request, ErrorCode.REQUEST_TIMED_OUT)
        assert type(body) is api.response
        encode(body, version)


def test_an_answer_that_its_version_cannot_say_is_an_error_of_the_servers_and_nothing_worse() -> None:
    """It ended one controller after the other, as the broker carried the request on."""
    scene = Scene()
    scene.request(DescribeQuorumRequest(), version=1)
    found = scene.inner()
    body = scene.back(Reply(found.conn, found.correlation, DescribeQuorumResponse(nodes=[Node()])))
    assert (body.error_code, body.response_data) == (ErrorCode.UNKNOWN_SERVER_ERROR, None)
    assert scene.replies[0].body.error_code == ErrorCode.UNKNOWN_SERVER_ERROR


def test_an_error_of_a_newer_controller_is_one_of_the_servers() -> None:
    scene = Scene()
    scene.request(creation("t"))
    scene.tell(EnvelopeResponse(error_code=9_999))
    assert scene.replies[0].body.topics[0].error_code == ErrorCode.UNKNOWN_SERVER_ERROR


# ---- the broker's own requests ---------------------------------------------------------------------


def test_topics_that_are_missing_are_asked_for_once_at_a_time() -> None:
    scene = Scene()
    scene.broker.send_own([creation("a"), creation("a", "b")], scene.now)
    scene.look()
    assert [[topic.name for topic in ask.request.topics] for ask in scene.asks] == [["a"], ["b"]]
    scene.tell(created("a"))
    scene.broker.send_own([creation("a", "b")], scene.now)
    scene.look()
    assert [[topic.name for topic in ask.request.topics] for ask in scene.asks] == [["b"], ["a"]]
    assert scene.replies == []


def test_a_block_of_producer_ids_is_asked_for_once_at_a_time_and_handed_on() -> None:
    scene = Scene()
    wanted = [AllocateProducerIdsRequest(broker_id=1, broker_epoch=2)]
    scene.broker.send_own(wanted * 2, scene.now)
    scene.look()
    assert len(scene.asks) == 1
    scene.tell(None)
    assert scene.broker.granted == []
    scene.broker.send_own(wanted, scene.now)
    scene.look()
    answer = AllocateProducerIdsResponse(producer_id_start=1_000, producer_id_len=1_000)
    scene.tell(answer)
    assert scene.broker.granted == [answer]


def test_own_requests_go_to_the_next_controller_if_the_last_is_silent() -> None:
    scene = Scene()
    wanted = [AllocateProducerIdsRequest(broker_id=1, broker_epoch=2), creation("a")]
    scene.broker.send_own(wanted, scene.now)
    scene.at = ("d", 1)
    scene.broker.send_own(wanted, scene.now)
    scene.look()
    assert [ask.host for ask in scene.asks] == ["c", "c", "d", "d"]
    for answer in (None, None, AllocateProducerIdsResponse(producer_id_start=1_000), created("a")):
        scene.tell(answer)
    assert [answer.producer_id_start for answer in scene.broker.granted] == [1_000]


@settings(max_examples=200, deadline=None)
@given(
    steps=st.lists(
        st.one_of(st.integers(0, 900), st.sampled_from(["ask", "yes", "moved", "lost", "no", "away"])),
        max_size=50,
    )
)
def test_every_request_is_answered_once_and_in_time(steps) -> None:
    scene = Scene()
    asked = 0
    for step in [*steps, *(["lost"] * 60)]:
        match step:
            case "ask":
                asked += 1
                scene.request(creation("t", timeout_ms=2_000), correlation=asked)
            case int():
                scene.wait(step)
            case "away":
                scene.at = None if scene.at else ("c", 1)
            case _ if not scene.asks:
                scene.wait(1)
            case "yes":
                found = scene.inner()
                scene.back(Reply(found.conn, found.correlation, created("t")))
            case "moved" | "no":
                code = ErrorCode.NOT_CONTROLLER if step == "moved" else ErrorCode.INVALID_REQUEST
                scene.tell(EnvelopeResponse(error_code=code))
            case "lost":
                scene.tell(None)
    scene.at = None
    while scene.asks:
        scene.tell(None)
    scene.wait(3_000)
    answered = [reply.correlation for reply in scene.replies]
    assert sorted(answered) == list(range(1, asked + 1))
