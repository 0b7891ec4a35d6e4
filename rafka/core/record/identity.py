"""Tells whether two logs have the same batch, although each may have removed some of its records."""

from rafka.core.record.batch import Header


def may_be_same(local: Header, remote: Header) -> bool:
    """Whether two batches agree in what compaction and erasure do not change."""
    if (local.last_offset, local.leader_epoch) != (remote.last_offset, remote.leader_epoch):
        return False
    return (
        local.crc == remote.crc
        if local.is_intact and remote.is_intact
        else local.producer_id == remote.producer_id
    )
