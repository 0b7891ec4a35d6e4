"""The workloads in rafka.streams."""

from rafka.streams import stream, table, tumbling

filter_and_map = (
    stream("readings")
    .filter(lambda reading: reading["value"] % 2 == 0)
    .map(lambda reading: reading["value"] * 2)
    .to("out")
)
count = stream("readings").count().to("out")
window = stream("readings").window(tumbling("1m")).sum(lambda reading: reading["value"]).to("out")
join = (
    stream("readings")
    .join(table("sensors"), lambda reading, sensor: reading["value"] + sensor["bias"])
    .to("out")
)
