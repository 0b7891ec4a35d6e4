"""What one connection's requests may overtake, and what waits for what."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafka.core.api import APIS
from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.api.update_features_request import FeatureUpdateKey, UpdateFeaturesRequest
from rafka.core.api_rules import FORWARDED, keys_with
from rafka.core.events import Requested
from rafka.core.types import ConnId
from rafka.net.kafka.request_order import PRODUCE, WRITES, RequestOrder
from tests.core.node.world import World

FETCH, COMMIT, OFFSET_FETCH, JOIN = 1, 8, 9, 11


def request(api_key: int, number: int = 0) -> Requested:
    return Requested(ConnId(1), number, api_key, 0, None, None)


def begun(order: RequestOrder, *keys: int) -> list[int]:
    """Let requests come; which of them, by their place, are worked at."""
    return [number for number, key in enumerate(keys) if order.admits(request(key, number))]


@pytest.mark.parametrize(
    ("keys", "at_once"),
    [
        ((PRODUCE, PRODUCE, PRODUCE), [0, 1, 2]),
        ((PRODUCE, FETCH), [0]),
        ((PRODUCE, FETCH, PRODUCE), [0]),  # the third would overtake the second
        ((FETCH, PRODUCE), [0, 1]),
        ((FETCH, FETCH, COMMIT), [0, 1, 2]),
        ((COMMIT, OFFSET_FETCH), [0]),
        ((COMMIT, COMMIT), [0]),
        ((COMMIT, PRODUCE), [0]),
        ((JOIN, COMMIT), [0, 1]),
    ],
)
def test_what_goes_on_behind_what(keys: tuple[int, ...], at_once: list[int]) -> None:
    assert begun(RequestOrder(), *keys) == at_once


def test_an_answer_lets_go_of_all_that_waited_for_it_alone() -> None:
    order = RequestOrder()
    begun(order, PRODUCE, PRODUCE, FETCH, FETCH, PRODUCE, FETCH)
    assert list(order.answered(PRODUCE)) == []
    assert [r.correlation for r in order.answered(PRODUCE)] == [2, 3, 4]
    assert list(order.answered(FETCH)) == []
    assert [r.correlation for r in order.answered(PRODUCE)] == [5]


KEYS = st.sampled_from([PRODUCE, FETCH, COMMIT, OFFSET_FETCH, JOIN])


@given(st.lists(KEYS, max_size=12), st.data())
def test_all_are_worked_at_in_order_and_none_beside_a_write_before_it(
    keys: list[int], data: st.DataObject
) -> None:
    order, open_, begun_ = RequestOrder(), list[int](), list[int]()
    for number, key in enumerate(keys):
        if order.admits(request(key, number)):
            begun_.append(number)
            open_.append(number)
    while open_:
        done = open_.pop(data.draw(st.integers(0, len(open_) - 1)))
        for released in order.answered(keys[done]):
            number = released.correlation
            before = [keys[other] for other in open_ if other < number]
            assert not any(key in WRITES for key in before)
            assert keys[number] == PRODUCE or PRODUCE not in before
            begun_.append(number)
            open_.append(number)
    assert begun_ == list(range(len(keys)))
    assert not order.held


def test_only_reads_and_group_membership_let_later_requests_pass() -> None:
    served = [APIS[key] for key in World().node.served if key not in WRITES and key != PRODUCE]
    names = {api.name for api in served if "broker" in api.listeners}
    assert {name for name in names if not name.startswith(("Describe", "List", "Sasl"))} == {
        "ApiVersions",
        "GetTelemetrySubscriptions",
        "PushTelemetry",
        "Fetch",
        "OffsetFetch",
        "OffsetForLeaderEpoch",
        "Heartbeat",
        "JoinGroup",
        "StreamsGroupDescribe",
        "SyncGroup",
        "AddPartitionsToTxn",  # between brokers, for many producers
        "WriteTxnMarkers",
        "UpdateExtents",  # ordered by the version of their list
        "BackUpLogs",  # their sender waits where the order matters
        "CutLogs",
        "UpdateMirror",
        *(f"{verb}ShareGroupState" for verb in ("Initialize", "Read", "Write", "Delete")),
        "ReadShareGroupStateSummary",
        "ConsumerGroupDescribe",
        "ShareGroupDescribe",
        "ShareFetch",  # ordered by the epoch of their session
        "ShareAcknowledge",
    }


def test_every_served_write_of_the_controller_is_forwarded() -> None:
    writes = {key for key in World().node.served if key in WRITES and "controller" in APIS[key].listeners}
    assert {APIS[key].name for key in writes - keys_with(FORWARDED)} == set()


def test_api_versions_behind_update_features_shows_the_new_level() -> None:
    world = World()
    client = world.connect()
    update = FeatureUpdateKey(feature="metadata.version", max_version_level=33)
    client.send(UpdateFeaturesRequest(feature_updates=[update]))
    behind = client.send(ApiVersionsRequest(client_software_name="a", client_software_version="1"))
    world.wait(1)
    levels = {one.name: one.max_version_level for one in client.answers()[behind].finalized_features}
    assert levels["metadata.version"] == 33
