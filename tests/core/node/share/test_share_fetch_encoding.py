"""The encoder of ShareFetch responses writes the bytes of the compiled codec."""

import pytest

from rafka.core.api import share_fetch_response as fetch
from rafka.core.message import encode
from rafka.net.kafka.share_fetch import encode_response


@pytest.mark.parametrize("version", fetch.ShareFetchResponse.VERSIONS)
@pytest.mark.parametrize(
    ("kept_from_delivery", "deleted"), [(0, range(0)), (12, range(13)), (0, range(14, 15))]
)
@pytest.mark.parametrize("takes_returns", [False, True])
def test_every_field_is_encoded(version, takes_returns, kept_from_delivery, deleted):
    full = fetch.PartitionData(
        partition_index=1,
        error_code=2,
        error_message="é" * 100,
        acknowledge_error_code=3,
        acknowledge_error_message="",
        current_leader=fetch.LeaderIdAndEpoch(leader_id=4, leader_epoch=5),
        records=[b"a" * 200, b"b"],
        acquired_records=[fetch.AcquiredRecords(first_offset=6, last_offset=7, delivery_count=8)] * 2,
        deleted_start=deleted.start,
        deleted_end=deleted.stop,
    )
    topic = fetch.ShareFetchableTopicResponse(
        topic_id=b"t" * 16, partitions=[full, fetch.PartitionData(records=b"")]
    )
    response = fetch.ShareFetchResponse(
        throttle_time_ms=9,
        error_code=10,
        acquisition_lock_timeout_ms=11,
        responses=[topic] * 2,
        node_endpoints=[fetch.NodeEndpoint(host="h")],
        kept_from_delivery=kept_from_delivery,
        takes_returns=takes_returns,
    )
    assert b"".join(encode_response(version, response)) == encode(response, version)
