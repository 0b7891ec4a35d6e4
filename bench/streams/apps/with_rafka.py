"""The workloads of bench/streams in rafka.streams."""

from rafka.streams import stream, table, topology, tumbling

words = (
    stream("words").flat_map(lambda line: line["text"].split()).key_by(lambda word: word).count().to("out")
)
windows = (
    stream("readings").window(tumbling("1m", grace="0s")).sum(lambda reading: reading["value"]).to("out")
)
keys = topology(stream("keys").count(name="seen"))

filter_and_map = (
    stream("readings")
    .filter(lambda reading: reading["value"] % 2 == 0)
    .map(lambda reading: reading["value"] * 2)
    .to("out")
)
join = (
    stream("readings")
    .join(table("sensors"), lambda reading, sensor: reading["value"] + sensor["bias"])
    .to("out")
)
