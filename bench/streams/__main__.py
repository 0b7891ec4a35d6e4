"""Stream processors side by side on one Rafka broker: `python bench/streams [--records N] [--only rafka,quix]`.

    words     lines of four words out of 10,000: split, repartition, count, and write each new count
    windows   readings of 1,000 sensors: sum in tumbling windows of a minute, and write each new sum

Each processor is one process on four partitions. A tenth as many records warm it up; the clock then runs from a
written input to its last commit. Afterwards the output is checked. "kafka-streams" has its cache off and writes the
same records as the others; "kafka-streams-cached" has the default, which leaves out all but a key's last result in a
commit. Faust keeps its state in memory, and runs at least once.
"""

import argparse
import json
import subprocess
import sys
import time
from collections import Counter
from itertools import accumulate
from random import Random

from harness import (
    HERE,
    PARTITIONS,
    Stalled,
    await_commits,
    batches_of,
    broker,
    environment,
    measure,
    peak_mb,
    started,
    write,
)

from rafka.client.blocking import Consumer
from rafka.client.offsets import LATEST, TopicPartition

APPS = HERE / "apps"
PROCESSORS = ("rafka", "quix", "faust", "kafka-streams", "kafka-streams-cached")
FAUST_TOPICS = {
    "words": ["bench-words-repartition", "bench-counts-changelog"],
    "windows": ["bench-sums-changelog"],
}
MINUTE_MS = 60_000


def words(count, began_ms):
    """Return the records, and the last result of each key."""
    chance, vocabulary = Random(1), [f"word{number}" for number in range(10_000)]
    weights = list(accumulate(1 / rank for rank in range(1, len(vocabulary) + 1)))
    lines = [chance.choices(vocabulary, cum_weights=weights, k=4) for _ in range(count)]
    records = [(None, {"id": at, "text": " ".join(line)}, began_ms + at) for at, line in enumerate(lines)]
    return records, Counter(word for line in lines for word in line)


def windows(count, began_ms):
    chance, records, sums = Random(1), [], {}
    for at in range(count):
        sensor, value, minute = (
            f"sensor{chance.randrange(1000)}",
            chance.randrange(100),
            (began_ms + at) // MINUTE_MS,
        )
        records.append((sensor.encode(), {"id": at, "sensor": sensor, "value": value}, began_ms + at))
        sums[sensor] = minute, value + (sums[sensor][1] if sums.get(sensor, [None])[0] == minute else 0)
    return records, {sensor: total for sensor, (_, total) in sums.items()}


def command_of(processor, workload, bootstrap, folder):
    given = [workload, bootstrap, folder / "state"]
    if processor == "rafka":
        run = ["streams", "run", f"{APPS / 'with_rafka.py'}:{workload}", "--name", "bench", "-b", bootstrap]
        return [sys.executable, "-m", "rafka", *run]
    if processor == "quix":
        return [environment("quix", "quixstreams==3.28.1"), APPS / "with_quix.py", *given]
    if processor == "faust":
        return [
            environment("faust", "faust-streaming==0.15.3", "aiokafka<0.13"),
            APPS / "with_faust.py",
            *given,
            "at_least_once",
        ]
    sys.path.insert(0, str(HERE.parents[1]))
    from tests.jvm.support import jars

    libraries = f"{jars('applications')}/*"
    subprocess.run(["javac", "-d", folder, "-cp", libraries, APPS / "WithKafkaStreams.java"], check=True)
    cache = 10 << 20 if processor.endswith("cached") else 0
    return ["java", "-cp", f"{folder}:{libraries}", "WithKafkaStreams", *given, cache]


def last_results(admin, bootstrap):
    """Return the last value of each key of the output; of windowed keys, that of the last window."""
    ends = admin.list_offsets({TopicPartition("out", at): LATEST for at in range(PARTITIONS)})
    last = {}
    with Consumer(bootstrap, isolation_level="read_committed", auto_offset_reset="earliest") as consumer:
        consumer.assign(list(ends))
        while any(consumer.position(place) < end.offset for place, end in ends.items()):
            last |= {record.key: record for record in consumer.poll(0.2, max_records=20_000)}
    ordered = sorted(last.values(), key=lambda record: record.timestamp)
    return {
        json.loads(one.key)["key"] if one.key[:1] == b"{" else one.key.decode(): int(one.value)
        for one in ordered
    }


def race(processor, workload, warm_up, batches, expected, count):
    with broker() as (folder, bootstrap, admin):
        for topic in (workload, "out", *(FAUST_TOPICS[workload] if processor == "faust" else ())):
            admin.create_topic(topic, partitions=PARTITIONS)
        write(bootstrap, workload, warm_up)
        with started(command_of(processor, workload, bootstrap, folder), folder / "log") as process:
            try:
                await_commits(admin, workload, process)
                seconds, cpu = measure(process, admin, bootstrap, workload, batches)
            except Stalled as error:
                return f"{error}\n{(folder / 'log').read_text()[-1500:]}"
            memory = peak_mb(process)
            found = last_results(admin, bootstrap)
    wrong = sum(found.get(key) != result for key, result in expected.items())
    verdict = f"{wrong} of {len(expected)} results differ" if wrong else "right"
    return f"{count / seconds:>9,.0f} records/s {cpu / count * 1e6:>7.1f} µs CPU/record {memory:>5.0f} MB  {verdict}"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--only", default=",".join(PROCESSORS))
    parser.add_argument("--workloads", default="words,windows")
    given = parser.parse_args()
    if unknown := set(given.only.split(",")) - set(PROCESSORS):
        parser.error(f"{unknown.pop()} is none of {', '.join(PROCESSORS)}")
    first = given.records // 10
    for workload in given.workloads.split(","):
        total = first + given.records
        records, expected = {"words": words, "windows": windows}[workload](
            total, time.time_ns() // 10**6 - total
        )
        warm_up, batches = list(batches_of(records[:first])), list(batches_of(records[first:]))
        for processor in given.only.split(","):
            result = race(processor, workload, warm_up, batches, expected, given.records)
            print(f"{workload:<8} {processor:<21} {result}", flush=True)


main()
