"""A capture stores where its records end between two transactions of its database."""

from rafka.client.cuts import CaptureState, TopicCut
from tests.connect.support import Tens, committed, counting, drain, unique


def stored_cuts(broker, name):
    records = committed(broker, f"connect-{name}-offsets")
    return list(filter(None, (TopicCut.of(record.headers) for record in records)))


def test_a_cut_outlasts_the_batches_and_the_restarts_of_the_next_transaction(broker):
    name = unique()
    for up_to in (10, 14, 17):
        drain(broker, counting(name, up_to, Tens))
    ends = [[record.offset + 1] for record in committed(broker, name)]
    cuts = stored_cuts(broker, name)
    assert [cut for cut in cuts if cut.state is not CaptureState.INSIDE] == [
        TopicCut(name, ends[9], ends[9], CaptureState.SNAPSHOT)
    ]
    assert cuts[-1] == TopicCut(name, ends[9], ends[16])

    drain(broker, counting(name, 20, Tens))
    end = [committed(broker, name)[-1].offset + 1]
    assert stored_cuts(broker, name)[-1] == TopicCut(name, end, end, CaptureState.BETWEEN)


def test_another_source_stores_none(broker):
    drain(broker, counting(name := unique(), 4))
    assert stored_cuts(broker, name) == []
