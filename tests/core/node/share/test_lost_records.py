"""A share group receives the new records that take the offsets of lost ones."""

import pytest

from rafka.core.share.acknowledgements import ACCEPT, RELEASE
from tests.core.node.share.share_queue import Queue


def consume(queue, *acknowledgements):
    worker = queue.join()
    worker.fetch()
    assert worker.acknowledge(*acknowledgements) == worker.close() == 0
    worker.heartbeat(member_epoch=-1)


def after_a_loss(*acknowledgements):
    """Return a queue whose group has acknowledged five records, of which the log has then lost the last three."""
    queue = Queue(2, topic={"flush": "os"})
    (segment,) = [file for file in queue.disk.files.values() if file and file.data.endswith(b"job\0")]
    kept_bytes = len(segment.data)
    queue.add(3)
    consume(queue, *acknowledgements)
    del segment.data[kept_bytes:]
    queue.restart()
    return queue


@pytest.mark.parametrize("written_before_the_fetch", [0, 5])
def test_the_group_goes_back_to_the_cut_once(written_before_the_fetch):
    queue = after_a_loss((0, 4, ACCEPT))
    for _ in range(written_before_the_fetch):
        queue.add(1)
    worker = queue.join()
    delivered = worker.fetch()
    for _ in range(5 - written_before_the_fetch):
        queue.add(1)
    assert delivered | worker.fetch() == dict.fromkeys(range(2, 7), 1)
    assert worker.acknowledge((2, 5, ACCEPT)) == 0
    queue.restart()
    assert queue.join().fetch() == {6: 1}


def test_only_the_surviving_records_keep_their_states():
    queue = after_a_loss((0, 4, RELEASE, ACCEPT, ACCEPT, RELEASE, ACCEPT))
    assert queue.join().fetch() == {0: 2}
    assert queue.admin.offsets() == [(0, 1)]
    queue.add(3)
    queue.restart()
    assert queue.join().fetch() == {0: 2, 2: 1, 3: 1, 4: 1}


def test_an_offset_that_an_operator_has_set_in_a_later_epoch_stays():
    queue = Queue(2)
    consume(queue, (0, 1, ACCEPT))
    queue.restart()
    queue.add(3)
    assert queue.admin.reset(4) == 0
    assert queue.join().fetch() == {4: 1}


def test_no_epoch_is_stored_beside_apache_kafka(monkeypatch):
    queue = Queue(2)
    monkeypatch.setattr("rafka.core.node.share.persister.kafka_node", lambda _: 2)
    consume(queue, (0, 1, ACCEPT))
    assert [state.log_epoch for state in queue.stored.values()] == [-1]
