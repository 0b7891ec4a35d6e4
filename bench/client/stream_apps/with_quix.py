"""The workloads in Quix Streams: WORKLOAD BOOTSTRAP STATE_DIR."""

import sys

from quixstreams import Application

workload, bootstrap, state_dir = sys.argv[1:]
app = Application(
    broker_address=bootstrap,
    consumer_group="bench",
    auto_offset_reset="earliest",
    processing_guarantee="exactly-once",
    commit_interval=0.5,
    state_dir=state_dir,
    loglevel="WARNING",
)


def count(_reading, state):
    total = state.get("count", 0) + 1
    state.set("count", total)
    return total


readings = app.dataframe(app.topic("readings"))
if workload == "filter_and_map":
    results = readings.filter(lambda reading: reading["value"] % 2 == 0).apply(
        lambda reading: reading["value"] * 2
    )
elif workload == "count":
    results = readings.apply(count, stateful=True)
elif workload == "window":
    sums = readings.apply(lambda reading: reading["value"]).tumbling_window(60_000).sum().current()
    results = sums.apply(lambda window: window["value"])
else:
    sensors = app.dataframe(app.topic("sensors"))
    results = readings.join_asof(sensors, on_merge=lambda reading, sensor: reading["value"] + sensor["bias"])
results.to_topic(app.topic("out"))
app.run()
