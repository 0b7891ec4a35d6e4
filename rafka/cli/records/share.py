"""`rafka consume --share`: a member of a share group, which acknowledges each record after it was printed.

While the output blocks, a thread renews the locks of the records that wait for it.
"""

import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from itertools import groupby

import click

from rafka.cli.network import credentials, retry
from rafka.cli.network.admin import admin_of
from rafka.cli.network.errors import Unavailable
from rafka.cli.records.background import PeriodicThread
from rafka.cli.records.consumer import WAIT_S
from rafka.cli.records.output import RecordPrinter
from rafka.cli.records.session import HINT_AFTER_S
from rafka.cli.terminal.signals import exit_on_sigterm
from rafka.client.blocking import ShareConsumer
from rafka.client.errors import CommitFailed
from rafka.client.share.first_start import prepare_reader
from rafka.client.share.records import ShareRecord
from rafka.core.config.setting import INT32_MAX
from rafka.core.errors import RafkaError

HINT = "waiting for records"
JOIN_MIN_S = 15.0
"""A new member gets its partitions with a later heartbeat, and this is the longest interval between two."""
RENEW_S = 3.0


def read_shared(
    bootstrap: str,
    topics: Sequence[str],
    group: str,
    output: RecordPrinter,
    ack: str,
    timeout_s: float | None,
) -> None:
    """Read until the output is full, or idle for the timeout while it has partitions. Raises RafkaError."""
    with admin_of(bootstrap) as admin:
        admin.perform(
            lambda cluster: prepare_reader(cluster.topology, group, topics), f"preparing group {group}"
        )
    consumer = ShareConsumer(
        bootstrap,
        *topics,
        group_id=group,
        client_id=credentials.client_id(),
        security=credentials.current(),
        share_acknowledgement_mode="explicit",
        max_poll_interval_ms=INT32_MAX,
    )
    is_acknowledged = True
    with exit_on_sigterm(), consumer:
        wants_hint = sys.stderr.isatty()
        # `read_s` is when the wait for --timeout began. `served_s` is when the member last had records, or had
        # partitions and no error: after too long without either, the command gives up.
        read_s = served_s = time.monotonic()
        while output.room:
            was_assigned = bool(consumer.assignment())
            if records := consumer.poll(WAIT_S, output.room):
                is_acknowledged = deliver(consumer, records, output, ack)
            now_s = time.monotonic()
            failure = consumer.machine.cluster.failure
            if records or (was_assigned and not failure):
                served_s = now_s
            elif now_s - served_s > max(retry.OUTAGE_S, JOIN_MIN_S):
                raise Unavailable(failure or f"group {group} assigns no partitions to this member")
            if records or not was_assigned:
                read_s = now_s
            elif timeout_s is not None and now_s - read_s >= timeout_s:
                break
            elif wants_hint and not output.progress.records and now_s - read_s >= HINT_AFTER_S:
                click.echo(HINT, err=True)
                wants_hint = False
    if not is_acknowledged:
        raise RafkaError(f"group {group} did not take the last acknowledgements: the records may come again")


def deliver(consumer: ShareConsumer, records: list[ShareRecord], output: RecordPrinter, ack: str) -> bool:
    """Print records, then accept, release or reject them; return whether the group has taken that."""
    acknowledge = {"accept": consumer.accept, "release": consumer.release, "reject": consumer.reject}[ack]

    def renew() -> None:
        for record in records:
            with suppress(CommitFailed):  # the commit reports its lost lock
                consumer.renew(record)

    with PeriodicThread(renew, RENEW_S):
        for (topic, partition, count), run in groupby(
            records, lambda entry: (entry.topic, entry.partition, entry.delivery_count)
        ):
            rows = [(entry.key, entry.value, entry.headers, entry.timestamp, entry.offset) for entry in run]
            output.show((topic, partition), output.decoded((topic, partition), rows), count)
    for record in records:
        acknowledge(record)
    try:
        consumer.commit()
    except CommitFailed as error:
        click.echo(f"warning: {error}", err=True)
        return False
    return True
