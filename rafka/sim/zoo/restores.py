"""Bugs of nodes that go back to a backup."""

from rafka.core.coordinator.transaction.shard import TransactionShard
from rafka.core.node.restart import restore_records
from rafka.core.stored.producer_ids_record import ProducerIdsRecord
from rafka.sim.zoo.registry import Plant, family

BUGS, bug = family("restores", "transactions", restores=True)


@bug("T51", "here", "a restore skips leader epochs, but not producer ids", "RS1", "TX2")
def _restore_keeps_ids(plant: Plant) -> None:
    plant.replace_result(
        restore_records,
        "restore_records",
        lambda records, *_: [one for one in records if not isinstance(one, ProducerIdsRecord)],
    )


@bug(
    "T52",
    "here",
    "a restored coordinator gives out the original's epochs again",
    "TX2",
    "TX4",
)
def _restore_keeps_producers(plant: Plant) -> None:
    plant.replace_result(TransactionShard, "_predates_restore", lambda *_: False)


@bug("T53", "here", "a restore skips producer ids, but not leader epochs", "RS3")
def _restore_keeps_leader_epochs(plant: Plant) -> None:
    plant.replace_result(restore_records, "restore_records", lambda records, *_: records[:1])
