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


def count(_word, state):
    total = state.get("count", 0) + 1
    state.set("count", total)
    return total


records = app.dataframe(app.topic(workload))
if workload == "words":
    words = records.apply(lambda line: line["text"].split(), expand=True).group_by(
        lambda word: word, name="word"
    )
    results = words.apply(count, stateful=True)
else:
    sums = records.apply(lambda reading: reading["value"]).tumbling_window(60_000).sum().current()
    results = sums.apply(lambda window: window["value"])
results.to_topic(app.topic("out", key_serializer="str" if workload == "words" else "bytes"))
app.run()
