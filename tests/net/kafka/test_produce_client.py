"""A producer's compiled codec gives the results of the generated one."""

from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.api.produce_response import PartitionProduceResponse, ProduceResponse, TopicProduceResponse
from rafka.core.message import decode, encode
from rafka.net.kafka import client_codec, produce_client
from rafka.net.kafka.produce_client import USUAL_VERSION
from tests.core.message import fill
from tests.core.message.fill import outcome

TOPIC_ID = bytes(range(16))
SEEDS = st.integers(0, 2**32)
VERSIONS = st.sampled_from([USUAL_VERSION, *ProduceRequest.VERSIONS[-3:]])


def usual_request(counts, transactional_id=None):
    topics = [
        TopicProduceData(
            topic_id=TOPIC_ID,
            partition_data=[PartitionProduceData(index=n, records=bytearray(n * 100)) for n in range(count)],
        )
        for count in counts
    ]
    return ProduceRequest(transactional_id=transactional_id, acks=-1, timeout_ms=30_000, topic_data=topics)


def usual_response(counts):
    topics = [
        TopicProduceResponse(
            topic_id=TOPIC_ID,
            partition_responses=[
                PartitionProduceResponse(
                    index=n,
                    error_code=n % 3,
                    base_offset=n << 33,
                    log_append_time_ms=n - 1,
                    log_start_offset=7,
                )
                for n in range(count)
            ],
        )
        for count in counts
    ]
    return ProduceResponse(responses=topics, throttle_time_ms=len(counts))


@pytest.mark.parametrize("counts", [[], [0], [3, 0, 1], [200], [1] * 130])
def test_the_usual_messages_need_no_generated_codec(counts):
    for transactional_id in (None, "", "é" * 200):
        request = usual_request(counts, transactional_id)
        assert produce_client.usual_request(request) == encode(request, USUAL_VERSION)
    response = usual_response(counts)
    assert produce_client.usual_response(memoryview(encode(response, USUAL_VERSION))) == response


@pytest.mark.parametrize(
    ("depth", "name", "value"),
    [
        (0, "transactional_id", "x" * 40_000),
        (0, "transactional_id", "\ud800"),
        (0, "acks", 1 << 15),
        (0, "timeout_ms", 1 << 31),
        (1, "name", "orders"),
        (1, "topic_id", b"short"),
        (2, "index", 1 << 31),
        (2, "records", None),
        (2, "expected_offset", 5),
    ],
    ids=lambda value: ascii(value)[:20],
)
def test_an_unusual_request_is_encoded_or_refused_as_the_generated_codec_does(depth, name, value):
    request = usual_request([2])
    setattr((request, request.topic_data[0], request.topic_data[0].partition_data[1])[depth], name, value)
    expected = outcome(encode, request, USUAL_VERSION)
    assert outcome(client_codec.encode_request, request, USUAL_VERSION) == expected


@settings(max_examples=300, deadline=None)
@given(VERSIONS, SEEDS)
def test_any_response_is_decoded_or_refused_as_the_generated_codec_does(version, seed):
    random = Random(seed)
    usual = encode(usual_response(random.choice(([], [1], [3, 0, 2]))), USUAL_VERSION)
    for body in (
        fill.damaged(usual, random),
        encode(fill.message(ProduceResponse, version, random), version),
    ):
        arguments = ProduceResponse, version, memoryview(body)
        assert outcome(client_codec.decode_response, *arguments) == outcome(decode, *arguments)
