"""The workloads in rafka.streams."""

from rafka.streams import stream, topology, tumbling

words = (
    stream("words").flat_map(lambda line: line["text"].split()).key_by(lambda word: word).count().to("out")
)
windows = stream("windows").window(tumbling("1m")).sum(lambda reading: reading["value"]).to("out")
keys = topology(stream("keys").count(name="seen"))
