"""The workloads in Faust, with its state in memory: WORKLOAD BOOTSTRAP STATE_DIR."""

import sys

import faust

workload, bootstrap, state_dir = sys.argv[1:]
app = faust.App(
    "bench",
    broker=f"kafka://{bootstrap}",
    datadir=state_dir,
    processing_guarantee="exactly_once",
    topic_partitions=4,
    broker_commit_interval=0.5,
    producer_linger=0.05,
    producer_max_batch_size=500_000,
    topic_allow_declare=False,  # it would use a version of CreateTopics that Kafka 4 has dropped
    topic_disable_leader=True,
)
source, out = app.topic(workload, key_type=bytes), app.topic("out", key_serializer="raw")

if workload == "words":
    words = app.topic("bench-words-repartition", key_serializer="raw", internal=True, partitions=4)
    counts = app.Table("counts", default=int)

    @app.agent(source)
    async def split(lines):
        async for line in lines:
            for word in line["text"].split():
                await words.send(key=word, value=word)

    @app.agent(words)
    async def count(stream):
        async for word in stream:
            counts[word] += 1
            await out.send(key=word, value=counts[word])

else:
    # Faust expires windows by the wall clock, and the records are older than that.
    sums = app.Table("sums", default=int).tumbling(60, expires=86_400).relative_to_stream()

    @app.agent(source)
    async def add(readings):
        async for key, reading in readings.items():
            sums[reading["sensor"]] += reading["value"]
            await out.send(key=key, value=sums[reading["sensor"]].current())


sys.argv[1:] = ["worker", "--without-web", "--loglevel", "error"]
app.main()
