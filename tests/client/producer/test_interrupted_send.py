"""A signal handler that raises in `enqueue` must not leave a batch that the producer's thread has not heard of."""

import pytest

import rafka.testing
from rafka.client import Producer
from rafka.client.drivers.thread import ThreadDriver
from rafka.client.producer.batches import ProducerBatch


@pytest.mark.pure
@pytest.mark.parametrize("moment", ["after adding", "before scheduling"])
def test_records_that_join_the_batch_of_an_interrupted_call_are_sent(moment, monkeypatch):
    add = ProducerBatch.add

    def interrupt(*arguments):
        monkeypatch.undo()
        if moment == "after adding":
            add(*arguments)
        raise KeyboardInterrupt

    with rafka.testing.broker(topics={"t": 1, "idle": 1}) as broker, Producer(broker.bootstrap) as producer:
        producer.send("t", b"first")
        broker.assert_no_records("idle", for_s=0.2)  # the thread goes to sleep
        place = (ProducerBatch, "add") if moment == "after adding" else (ThreadDriver, "schedule_turn")
        monkeypatch.setattr(*place, interrupt)
        with pytest.raises(KeyboardInterrupt):
            producer.enqueue("t", b"interrupted")
        producer.enqueue("t", b"last")
        assert broker.wait_for("t", 3)[-1] == (None, b"last")
