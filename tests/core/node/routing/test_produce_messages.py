"""Messages that are built slot by slot equal those of the constructors, also after a schema gains a field."""

from rafka.core.api.fetch_response import FetchableTopicResponse, FetchResponse
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.api.produce_response import PartitionProduceResponse, ProduceResponse, TopicProduceResponse
from rafka.core.node.datapath.fetch_results import fetch_response, topic_entry
from rafka.core.node.routing import produce_messages as built

TOPIC_ID = bytes(range(16))


def test_a_request():
    topic = built.topic_data("t", TOPIC_ID, [built.partition_data(3, b"batch")])
    data = [PartitionProduceData(index=3, records=b"batch")]
    topics = [TopicProduceData(name="t", topic_id=TOPIC_ID, partition_data=data)]
    expected = ProduceRequest(transactional_id="x", acks=1, timeout_ms=5, topic_data=topics)
    assert built.produce_request("x", 1, 5, [topic]) == expected


def test_a_response():
    results = [PartitionProduceResponse(index=3)]
    topics = [TopicProduceResponse(name="t", topic_id=TOPIC_ID, partition_responses=results)]
    topic = built.topic_results("t", TOPIC_ID, [built.accepted(3)])
    assert built.produce_response([topic]) == ProduceResponse(responses=topics)


def test_the_response_to_a_fetch():
    topics = []
    topic_entry(topics, (TOPIC_ID, 0))
    expected = FetchResponse(session_id=7, responses=[FetchableTopicResponse(topic_id=TOPIC_ID)])
    assert fetch_response(7, topics, []) == expected
