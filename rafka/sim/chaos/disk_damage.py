"""Limits the faults that damage files to those that a cluster can survive.

A disk can corrupt a file. It can also "lie": a sync reports success without effect, so that a later power loss takes
synced data. The journal is a broker's write-ahead log for all its partitions.
"""

from rafka.sim.fault_profiles import DAMAGING
from rafka.sim.oracles.journals import is_journal_file
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.broker import METADATA
from rafka.sim.world.host import Host
from rafka.sim.world.world import World


def limit_disk_damage(world: World, chance: RandomStream) -> int | None:
    """Allow lies only about files of partitions, and corruption on one disk only: two could lose the same records.

    Return the id of the node with that disk, or None if no fault that corrupts files is enabled.
    """
    corruptible_id = 1 + chance.below(len(world.hosts))
    for host in world.hosts:
        host.disk_faults.may_damage = _is_log_file if host.number == corruptible_id else lambda _: False
        host.disk_faults.may_lie = _is_partition_file
    return corruptible_id if any(map(world.book.is_on, DAMAGING)) else None


def mark_lost_syncs(host: Host) -> list[str]:
    """After a power loss, mark the files whose last sync had no effect as damaged, and return their directories."""
    files = host.disk_faults.lied
    host.disk_faults.lied = {}
    # All partitions share the journal, so a loss there may affect any log.
    if any(map(is_journal_file, files)):
        files = dict.fromkeys(filter(_is_log_file, host.disk.files)) | files
    for file in files:
        host.damaged.setdefault(file, host.world.time_ns)
    return [file.partition("/")[0] for file in files]


def _is_partition_file(file: str) -> bool:
    """Return whether a file is in a directory other than that of the metadata log.

    A voter whose metadata log is damaged must be replaced by hand; one that forgets its vote may vote twice.
    """
    return "/" in file and not file.startswith(METADATA)


def _is_log_file(file: str) -> bool:
    """Return whether a file is in a partition's directory and not part of the journal.

    The journal is left out because a node that cannot read it does not start.
    """
    return _is_partition_file(file) and not is_journal_file(file)
