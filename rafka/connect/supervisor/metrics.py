"""The connectors' statuses as a page for Prometheus."""

from collections.abc import Callable, Sequence

from rafka.client.reports.pipelines import ENDED, ConnectorStatus
from rafka.observe.catalogue import COUNTER, GAUGE, Metric
from rafka.observe.page import Page

LABELS = ("pipeline", "role")
STATES = ("starting", "running", "rejecting", "waiting", "restarting", *ENDED)
STATE = Metric("rafka_connect_state", GAUGE, "1 for the state that a connector is in.", (*LABELS, "state"))
FIGURES: Sequence[tuple[str, str, str, Callable[[ConnectorStatus], float | None]]] = (
    ("records_read_total", COUNTER, "Records read.", lambda one: one.read),
    ("records_written_total", COUNTER, "Records written, after the transforms.", lambda one: one.written),
    ("records_rejected_total", COUNTER, "Records that became dead letters.", lambda one: one.rejected),
    ("retries_total", COUNTER, "Waits for a system that was away.", lambda one: one.retries),
    ("gaps_total", COUNTER, "Sources that lost unread records, or were replaced.", lambda one: one.gaps),
    ("restarts_total", COUNTER, "Processes that ended unexpectedly.", lambda one: one.restarts),
    ("lag_records", GAUGE, "Records that wait for the connector.", lambda one: one.lag.get("records")),
    ("lag_bytes", GAUGE, "Bytes that wait for the connector.", lambda one: one.lag.get("bytes")),
    (
        "last_record_timestamp_seconds",
        GAUGE,
        "When the connector last read a record.",
        lambda one: one.last_record_ms / 1000 or None,
    ),
    ("memory_bytes", GAUGE, "Resident memory of the connector's process.", lambda one: one.memory_bytes),
)


def metrics_text(statuses: Sequence[ConnectorStatus]) -> bytes:
    """Return the page."""
    page = Page(openmetrics=False)
    page.begin(STATE)
    for one in statuses:
        for state in STATES:
            page.sample(int(state == one.state), one.pipeline, one.role, state)
    for name, kind, text, figure in FIGURES:
        page.begin(Metric(f"rafka_connect_{name}", kind, text, LABELS))
        for one in statuses:
            if (number := figure(one)) is not None:
                page.sample(number, one.pipeline, one.role)
    return page.text()
