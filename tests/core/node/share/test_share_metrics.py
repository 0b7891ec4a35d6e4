"""The metrics of share groups."""

from rafka.core.share.acknowledgements import ACCEPT, REJECT
from rafka.observe.page import Page
from rafka.observe.share_groups import put_share_groups
from tests.core.node.share.test_share_consumers import Queue


def test_the_metrics_count_records():
    queue, page = Queue(7), Page(openmetrics=False)
    a = queue.join()
    a.fetch()
    a.acknowledge((0, 2, ACCEPT, ACCEPT, REJECT))
    queue.wait(30_000)
    a.fetch(max_records=3, share_acquire_mode=1)
    put_share_groups(page, queue.node)
    assert [line for line in page.text().decode().splitlines() if line[0] != "#" and line[-2:] != " 0"] == [
        "rafka_share_sessions 1",
        "rafka_share_partitions 1",
        'rafka_share_records{state="acquired"} 3',
        "rafka_share_deliveries_total 10",
        'rafka_share_acknowledgements_total{type="accept"} 2',
        'rafka_share_acknowledgements_total{type="reject"} 1',
        "rafka_share_expired_locks_total 4",
    ]
