"""COMPRESS: the same records through a deflated connection, and a plain one where the broker has no other."""

from functools import partial
from random import Random

from sdk.conformance.expectations import require, require_equal
from sdk.conformance.kit import Kit
from sdk.conformance.partition import Partition
from sdk.conformance.records import AWKWARD, Record
from sdk.conformance.scripted import ScriptedBroker


def check_records_pass_in_any_pieces_and_after_a_cut(kit: Kit) -> None:
    broker = _append_and_fetch(kit, list(AWKWARD), compression="OK", dribbles=True)
    require(broker.heard.count("COMPRESS") > 1, "the SDK has not compressed each connection")


def check_records_that_shrink_much_or_not_at_all(kit: Kit) -> None:
    noise = Random(0).randbytes(100_000)  # noqa: S311
    broker = _append_and_fetch(kit, [Record(bytes(300_000)), Record(noise)], compression="OK")
    require("COMPRESS" in broker.heard, "the SDK has not compressed")


def check_a_broker_without_it_is_spoken_to_plainly(kit: Kit) -> None:
    broker = _append_and_fetch(kit, list(AWKWARD))
    require("COMPRESS" not in broker.heard, "the SDK has sent COMPRESS, which the broker does not offer")
    _append_and_fetch(kit, list(AWKWARD), compression="NO [CANNOT] not today")


def _append_and_fetch(kit: Kit, records: list[Record], **options: object) -> ScriptedBroker:
    partition = Partition()
    broker = kit.broker(partial(_serve, partition), **options)
    client = kit.driver.connect(broker.address, compress=True)
    client.append_one(records)
    require_equal([one[:3] for one in partition.records], [one[:3] for one in records], "the stored records")
    require_equal(client.fetch(), [one.as_received() for one in partition.records], "the fetched records")
    return broker


def _serve(partition: Partition, broker: ScriptedBroker) -> None:
    """Cut the connection right behind the answer to the APPEND, which must still be read."""
    command = broker.expect("APPEND orders/0")
    command.complete(partition.append(command))
    command.peer.cut()
    command = broker.expect("FETCH orders/0")
    command.data(*(record.as_line() for record in partition.records))
    command.complete(f"OK [NEXT {len(partition.records)} END {len(partition.records)}]")
