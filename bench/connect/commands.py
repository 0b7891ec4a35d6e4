"""Commands that run to their end. The cost for a few rows is subtracted, to remove its start."""

from collections import Counter
from math import nan

import msgspec

from bench.connect.orders import json_lines, orders, produce
from bench.connect.pipelines import topic_rows
from bench.streams.harness import Cost

FEW_ROWS = 100
ROWS_FACTOR = 3
"""Commands get more rows than pipelines, since the cost of a start varies."""


def command_cost(run, side, bed):
    """Yield the cost of a command. `run` gets a new topic and rows, and returns the time and the CPU time."""
    count = ROWS_FACTOR * bed.rows
    usages = []
    for rows in (orders(FEW_ROWS), orders(FEW_ROWS + count)):
        topic = bed.new_name()
        bed.admin.create_topic(topic, partitions=1)
        usages.append(run(side, bed, topic, rows))
    seconds, cpu_s = (much - little for little, much in zip(*usages, strict=True))
    yield "", Cost(1e6 * cpu_s / count, count / seconds, nan)


def group_by(side, bed, topic, rows):
    produce(bed, topic, rows)
    query = f"SELECT item, count(*) AS n, sum(customer) AS customers, max(weight) AS weight FROM {topic} GROUP BY ALL"
    output, usage = side.run("sql", query, "--json")
    groups = json_lines(output)
    assert {group["item"]: group["n"] for group in groups} == Counter(row["item"] for row in rows)
    assert sum(group["customers"] for group in groups) == sum(row["customer"] for row in rows)
    assert max(group["weight"] for group in groups) == rows[-1]["weight"]
    bed.admin.delete_topic(topic)
    return usage


def produce_file(side, bed, topic, rows):
    path = bed.folder / "input.jsonl"
    path.write_bytes(msgspec.json.Encoder().encode_lines(rows))
    _, usage = side.run("produce", topic, stdin=path)
    assert topic_rows(bed, topic) == rows
    return usage


def consume_to_file(side, bed, topic, rows):
    produce(bed, topic, rows)
    output, usage = side.run("consume", topic, "--from-beginning", "--to-end")
    assert json_lines(output) == rows
    bed.admin.delete_topic(topic)
    return usage


def copy_to_sqlite(side, bed, topic, rows):
    """Run a sink to its end, and return the folder of its pipeline."""
    produce(bed, topic, rows)
    sink = {"type": "sqlite", "path": f"{topic}.db"}
    path = side.pipeline_file(f"{topic}-copy", source={"type": "topic", "topic": topic}, sink=sink)
    side.run("connect", "run", path, "--once")
    return path.parent


def compare(side, bed, topic, rows):
    folder = copy_to_sqlite(side, bed, topic, rows)
    output, usage = side.run("compare", f"{topic}-copy", "--pipelines", folder, "--json")
    (totals,) = json_lines(output)
    assert totals["rows"] == len(rows)
    bed.admin.delete_topic(topic)
    return usage


def rebuild(side, bed, topic, rows):
    folder = copy_to_sqlite(side, bed, topic, rows)
    _, usage = side.run("rebuild", f"{topic}-copy", "--pipelines", folder)
    side.run("compare", f"{topic}-copy", "--pipelines", folder)  # it fails if a row differs
    bed.admin.delete_topic(topic)
    return usage


def erase(side, bed, topic, rows):
    produce(bed, topic, rows)
    _, usage = side.run("erase", topic, "--key", '{"id":1}')
    assert topic_rows(bed, topic) == rows[1:]
    return usage
