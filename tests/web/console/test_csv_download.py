"""No download turns the records of aborted and open transactions into committed ones."""

from contextlib import suppress

from rafka.client import Producer


def test_the_records_of_aborted_and_open_transactions_are_left_out(broker, console, topic):
    with Producer(broker.bootstrap, transactional_id=topic) as producer:
        with suppress(KeyError), producer.transaction():
            producer.send(topic, b"aborted", partition=0)
            raise KeyError
        with producer.transaction():
            producer.send(topic, b"committed", partition=0)
        with producer.transaction():
            producer.send(topic, b"open", partition=0)
            broker.produce(topic, "later", partition=0)
            table = console.go(f"/topics/{topic}/download", csv="on").html
    assert [line.split(",")[4] for line in table.splitlines()] == ["value", "committed", "later"]


def test_an_uploaded_download_does_not_commit_aborted_records(broker, console, topic):
    with Producer(broker.bootstrap, transactional_id=topic) as producer:
        with suppress(KeyError), producer.transaction():
            producer.send(topic, b"aborted", partition=0)
            raise KeyError
        with producer.transaction():
            producer.send(topic, b"committed", partition=0)
    broker.wait_for(topic, 1)
    data = console.client.get(f"/topics/{topic}/download").content
    question = console.go(f"/topics/{topic}/produce").press("Send file", file=("a.jsonl", data))
    assert (question.values, "left out 1 record" in question.text) == (["committed"], True)
