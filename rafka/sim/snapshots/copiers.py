"""Builds the parts of a mirror's `PartitionCopier`, whose state release 0.2.0 kept in the copier's own fields."""

from rafka.core.node.mirrors.copier import Divergence, PartitionCopier
from rafka.core.node.mirrors.copy_facts import CopyFacts
from rafka.core.node.mirrors.copy_lag import CopyLag
from rafka.core.node.mirrors.history_guard import HistoryGuard
from rafka.core.node.mirrors.source_partition import SourcePartition
from rafka.sim.snapshots.converter import Converter


def split_copiers(converter: Converter) -> None:
    """Give every converted copier its parts."""
    for stand_in, copier in list(converter.objects.items()):
        if not isinstance(copier, PartitionCopier):
            continue
        old = {name: converter.convert(value) for name, value in stand_in.fields.items()}
        copier.source = SourcePartition(
            old["source_id"], old["leader_id"], old["leader_epoch"], old["source_start"], old["source_end"]
        )
        rewound_to = old["rewound_to"] if old["rewound_to"] >= 0 else None
        copier.history = HistoryGuard(
            rewound_to, old["_check"], old["_asked_epoch"], old["_checked_epoch"], old["_begun_epoch"]
        )
        copier.facts = CopyFacts(
            copier.node, copier.partition, old["reporter"], old["_revived_to"], old["_thinned_to"]
        )
        copier.lag = CopyLag(old["caught_up_ns"], old["_goal"], old["_whole_ns"])
        if old["_parted"] >= 0:
            copier._divergence = Divergence(old["_parted"], old["_is_parting_logged"])
