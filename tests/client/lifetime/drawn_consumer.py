"""A program that consumes in ways that seeds choose: `drawn_consumer.py BOOTSTRAP TOPIC GROUP_PREFIX SEEDS`.

Each seed has a group of its own. The program prints a line of JSON for each: the seed's plan, and the result of each of
the plan's calls. It must also run with the previous release.
"""

import asyncio
import json
import sys
from contextlib import closing, suppress
from random import Random

from rafka.client import Consumer, TopicPartition, aio

CALLS_MAX = 12
POLL_RECORDS_MAX = 7
SEEK_OFFSET_MAX = 40


def plan_of(seed):
    rng = Random(seed)
    names = rng.choices(
        ["next", "poll", "commit", "seek", "pause"], [8, 2, 2, 1, 1], k=rng.randrange(CALLS_MAX)
    )
    return {
        "block": rng.choice(["with", "closing", "async with"]),
        "options": {
            "enable_auto_commit": rng.random() < 0.8,
            "max_poll_records": rng.randint(1, POLL_RECORDS_MAX),
            "isolation_level": rng.choice(["read_committed", "read_uncommitted"]),
        },
        # The first call waits for the assignment, which the other calls need.
        "calls": [(name, rng.randrange(SEEK_OFFSET_MAX)) for name in [rng.choice(["next", "poll"]), *names]],
        "fails": rng.random() < 0.5,
    }


def redirect(consumer, partition, name, offset):
    """Make a call that both kinds of consumer answer at once."""
    if name == "seek":
        consumer.seek(partition, offset)
    else:
        consumer.pause([partition])
        consumer.resume([partition])


def consume(consumer, partition, plan):
    results = []
    with suppress(ConnectionError), consumer if plan["block"] == "with" else closing(consumer):
        for name, offset in plan["calls"]:
            if name == "next":
                results.append(next(consumer).offset)
            elif name == "poll":
                results.append([record.offset for record in consumer.poll()])
            elif name == "commit":
                consumer.commit()
                results.append(consumer.committed([partition])[partition])
            else:
                results.append(redirect(consumer, partition, name, offset))
        if plan["fails"]:
            raise ConnectionError
        last_read = [name for name, _ in plan["calls"] if name in ("next", "poll")][-1]
        if (plan["block"], last_read) == ("closing", "next"):
            consumer.commit()  # the changelog's step: `close` no longer commits that record
    return results


async def consume_asynchronously(consumer, partition, plan):
    results = []
    with suppress(ConnectionError):
        async with consumer:
            for name, offset in plan["calls"]:
                if name == "next":
                    results.append((await anext(consumer)).offset)
                elif name == "poll":
                    results.append([record.offset for record in await consumer.poll()])
                elif name == "commit":
                    await consumer.commit()
                    results.append((await consumer.committed([partition]))[partition])
                else:
                    results.append(redirect(consumer, partition, name, offset))
            if plan["fails"]:
                raise ConnectionError
    return results


def main(bootstrap, topic, group_prefix, seeds):
    partition = TopicPartition(topic, 0)
    for seed in range(int(seeds)):
        plan = plan_of(seed)
        # No commit may depend on the clock.
        options = plan["options"] | {"auto_commit_interval_ms": 3_600_000, "auto_offset_reset": "earliest"}
        options["group_id"] = f"{group_prefix}-{seed}"
        if plan["block"] == "async with":
            consumer = aio.Consumer(bootstrap, topic, **options)
            results = asyncio.run(consume_asynchronously(consumer, partition, plan))
        else:
            results = consume(Consumer(bootstrap, topic, **options), partition, plan)
        print(json.dumps({"group": options["group_id"], "plan": plan, "results": results}))


if __name__ == "__main__":
    main(*sys.argv[1:])
