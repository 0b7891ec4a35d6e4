"""A script that administers topics and groups, and reads the output of --json."""

import json

SCRIPT = """
topic create orders --partitions 2 --config retention.ms=86400000
topic create orders
topic create plain
topic create 'no spaces'
topic create bad --config retention.ms=soon
produce orders --key ann --header source=web pear plum
produce orders --key bob größe
produce automatic first
topic list
topic describe orders
topic describe missing
consume orders --partition 0 --from-beginning --to-end
consume orders --partition 1 --from-beginning --to-end
consume automatic --to-end
consume automatic --group billing --from-beginning --to-end
produce automatic second
group list
group describe billing
group describe missing
group delete billing
topic delete plain
topic delete missing
health
"""
VARYING = ("timestamp", "time", "id", "topic_id", "cluster_id", "coordinator", "rebalances", "bytes")


def main(user):
    with user.broker():
        for line in SCRIPT.strip().splitlines():
            result = user.run(line, "--json")
            user.note_json(line, result.stdout, VARYING, exit=result.exit_code)
        settings = json.loads(user.prepare("topic config orders --json"))["settings"]
        user.note("the defaults of a topic", **{setting["name"]: setting["value"] for setting in settings})
