"""Stream processors side by side on a Rafka broker: `python bench/streams [--records N] [--only rafka,quix]`.

    filter_and_map   readings of 1,000 sensors: double the even ones
    join             the same readings: add a number from the sensor's row in a table
    windows          the same readings: sum in tumbling windows of a minute, and write each new sum
    words            lines of four words out of 10,000: split, repartition, count, and write each new count

Each processor is one process on four partitions, with a broker of its own. After a warm-up, the processors take turns:
a process is paused, a backlog is written, and the process is measured until it has committed the backlog. The figures
are medians. In the end, every result is checked. Bytewax and Quix Streams get smaller backlogs.

Kafka Streams has one stream thread and its default cache, so it writes only a key's last aggregate in each commit. The
time of its JIT compiler is left out. It commits every 100 ms, as Rafka does, and Quix Streams every 500 ms. These
three process exactly once. Bytewax runs without recovery, and regroups the words in memory instead of through a topic.
The first run downloads the three others.
"""

import argparse
import gc
import sys
import time
from contextlib import ExitStack, contextmanager

from harness import (
    HERE,
    KEEP_JIT_THREADS,
    PARTITIONS,
    add_round_options,
    await_commits,
    await_no_lag,
    batches_of,
    broker,
    environment,
    measure,
    print_row,
    read,
    started,
    take_turns,
    total_offsets,
    warm_up,
    write,
)
from workloads import WORKLOADS

APPS = HERE / "apps"
SHARES = {"rafka": 1, "kafka-streams": 1, "bytewax": 0.25, "quix": 0.1}
"""The backlog of each processor, as a part of --records."""
REQUIREMENTS = {"bytewax": "bytewax[kafka]==0.21.1", "quix": "quixstreams==3.28.1"}
FIRST_RECORDS = 2000
TABLE_S = 5


def command_of(processor, workload_name, bootstrap, folder, python):
    arguments = [workload_name, bootstrap, folder / "state"]
    if processor == "rafka":
        run = [
            "streams",
            "run",
            f"{APPS / 'with_rafka.py'}:{workload_name}",
            "--name",
            "bench",
            "-b",
            bootstrap,
        ]
        return [python, "-m", "rafka", *run]
    if processor in REQUIREMENTS:
        return [environment(processor, REQUIREMENTS[processor]), APPS / f"with_{processor}.py", *arguments]
    from tests.jvm.support import LOGGING, compiled, jars

    path = f"{compiled('applications', APPS / 'WithKafkaStreams.java')}:{jars('applications')}/*"
    java = ["java", "-Xmx1g", KEEP_JIT_THREADS, f"-Djava.io.tmpdir={folder}", LOGGING]
    return [*java, "-cp", path, "WithKafkaStreams", *arguments]


@contextmanager
def contestant(processor, workload_name, records, python=sys.executable):
    """Start a processor, yield a function that runs a round, and check the results."""
    workload = WORKLOADS[workload_name]()
    count = max(1, int(records * workload.share * SHARES[processor]))

    def missing_results():
        return [sum(map(len, workload.results.values())) - total_offsets(admin, "out")]

    def await_results():
        if processor == "bytewax":  # it commits no offsets
            return await_no_lag(missing_results, process)
        return await_commits(admin, workload.topic, process)

    def run_round():
        batches = batches_of(workload.take(count))
        return measure(process, bootstrap, workload.topic, batches, count, await_results)

    with broker() as (folder, bootstrap, admin):
        for topic in (workload.topic, "sensors", "out"):
            admin.create_topic(topic, partitions=PARTITIONS)
        write(bootstrap, "sensors", batches_of(table := workload.table()))
        command = command_of(processor, workload_name, bootstrap, folder, python)
        with started(command, folder / "log") as process:
            if table and processor == "bytewax":
                time.sleep(TABLE_S)  # it does not order its inputs by time, so it must read the table first
            write(bootstrap, workload.topic, batches_of(workload.take(FIRST_RECORDS)))
            await_results()
            yield run_round
        if wrong := workload.wrong_keys(
            read(admin, bootstrap, "out"), has_cache=processor == "kafka-streams"
        ):
            sys.exit(f"{processor} has wrong results for {wrong} keys in {workload_name}")


def compare(workload_name, processors, options):
    """Return the median cost of each processor."""
    with ExitStack() as stack:
        contestants = {}
        for processor in processors:
            contestants[processor] = stack.enter_context(
                contestant(processor, workload_name, options.records)
            )
            if processor == "kafka-streams":
                warm_up(contestants[processor], options.warm_up)
        if options.release:
            contestants["release"] = stack.enter_context(
                contestant("rafka", workload_name, options.records, options.release)
            )
        return take_turns(contestants, options.rounds)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--records", type=int, default=400_000)
    parser.add_argument("--only", default=",".join(SHARES))
    parser.add_argument("--workloads", default=",".join(WORKLOADS))
    parser.add_argument(
        "--release", metavar="PYTHON", help="the interpreter of another installation of Rafka"
    )
    add_round_options(parser)
    options = parser.parse_args()
    processors, workload_names = options.only.split(","), options.workloads.split(",")
    for names, known in ((processors, SHARES), (workload_names, WORKLOADS)):
        if unknown := set(names) - set(known):
            parser.error(f"{unknown.pop()} is none of {', '.join(known)}")
    gc.disable()  # it would visit millions of records again and again
    for name in workload_names:
        print_row(name, compare(name, processors, options))


main()
