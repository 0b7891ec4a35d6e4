"""Lets a client's producer send before and after an event, and compares what is stored with what was acknowledged."""

from collections import Counter, defaultdict

from tests.clients.support import unique
from tests.matrix.aged.agents import Agent
from tests.matrix.aged.readings import problems_of

PARTITIONS = 6
SEND_SIZES = {"keyed": 5, "single": 1, "few": 4, "many": 9}
"""For each topic, the number of records in a send after the event. Only the first topic's records have keys."""


def nothing(site, topics):
    pass


def expiry(site, topics):
    site.expire_producers(topics)


def new_leaders(site, topics):
    site.change_leaders(topics)


def new_leaders_then_expiry(site, topics):
    site.change_leaders(topics)
    site.expire_producers(topics)


def trim(site, topics):
    site.admin.delete_records(dict.fromkeys(site.partitions_of(topics), -1))


def recreation(site, topics):
    site.delete(topics)
    site.create(topics, PARTITIONS)


EVENTS = [expiry, new_leaders, new_leaders_then_expiry, trim, recreation]


def send_around(client, site, event):
    """Return the problems of a producer that goes on sending after an event."""
    prefix = unique(client.name)
    sizes = {f"{prefix}-{name}": size for name, size in SEND_SIZES.items()}
    topics, sent = list(sizes), defaultdict(list)
    site.create(topics, PARTITIONS)

    def send(topic, label, count):
        for number in range(count):
            key = str(number % 12) if topic == topics[0] else ""
            yield key, f"{label}-{number:02}"

    def send_before(topic):
        # Several sends, because some partitioners stay with a partition for a whole batch.
        return next(filter(None, (agent.send(topic, send(topic, "old", 12)) for _ in range(4))), None)

    def send_after(topic):
        for round_number in range(3):
            records = list(send(topic, f"new-{round_number}", sizes[topic]))
            if problems := agent.send(topic, records):
                return problems
            sent[topic] += records
        return {}

    with Agent(client, site.bootstrap) as agent:
        assert problems_of(send_before, topics) == {}
        event(site, topics)
        failed_sends = problems_of(send_after, topics)
    stored = new_records(site, topics)
    site.delete(topics)
    problems = {}
    for topic in topics:
        problems |= failed_sends.get(topic) or difference(sent[topic], stored[topic])
    return problems


def send_to_new_topic(client, site):
    """Return the problems of a producer whose first send makes the brokers create its topic."""
    topic, records = unique(client.name), [("", "new-0"), ("", "new-1")]
    with Agent(client, site.bootstrap) as agent:
        problems = agent.send(topic, records)
    return problems or difference(records, new_records(site, [topic])[topic])


def new_records(site, topics):
    """Return for each topic the stored pairs of key and value that were sent after the event."""
    stored = defaultdict(list)
    for message in site.records_of(topics):
        if message.value().startswith(b"new"):
            stored[message.topic()].append(((message.key() or b"").decode(), message.value().decode()))
    return stored


def difference(sent, stored):
    """Return how the stored records differ from the acknowledged ones."""
    lost, extra = Counter(sent) - Counter(stored), Counter(stored) - Counter(sent)
    if lost or extra:
        return {"wrong records": f"lost {sorted(lost)}, and stored {sorted(extra)} in excess"}
    for key in {key for key, _ in sent if key}:
        values = [value for stored_key, value in stored if stored_key == key]
        if values != sorted(values):
            return {"wrong order": str(values)}
    return {}
