"""Rebuilds the state of producers after a truncation, from the batch headers before the log's new end.

The search goes backwards in steps. A transactional producer's batches leave memory with each marker that bumps its
epoch, so most truncations of its log need a search, and must not read a whole segment for it.
"""

from collections.abc import Mapping

from rafka.core.log.producer_table import BATCHES_KEPT, ProducerStateEntry
from rafka.core.log.producers import Producers
from rafka.core.log.read import search
from rafka.core.log.segment import Segment
from rafka.core.log.state import LogState
from rafka.core.record.batch import Header
from rafka.core.script import Script

STEP_ENTRIES = 256
"""The entries of the offset index that one step covers."""


def search_producers(log: LogState, wanted: Mapping[int, int]) -> Script[dict[int, ProducerStateEntry]]:
    """Return the states of the wanted producers that still have batches in the log.

    `wanted` maps each producer id to the time of its last append, in ms.
    """
    missing = dict(wanted)
    rebuilt: dict[int, ProducerStateEntry] = {}
    for segment in reversed(log.segments):
        end = log.end_of(segment)
        offsets, positions = segment.offsets[::STEP_ENTRIES], segment.positions[::STEP_ENTRIES]
        for relative, position in reversed([(0, 0), *zip(offsets[1:], positions[1:], strict=True)]):
            if not missing:
                return rebuilt
            states, first_epochs, has_reset = yield from _states_in(log, segment, position, end, missing)
            for producer, earlier in states.items():
                # A producer's state is a tuple: its epoch, its last batches, and the time of its last append.
                epoch, batches, _ = rebuilt[producer] = _joined(earlier, rebuilt.get(producer))
                # Earlier batches do not matter once the search has reached an older epoch, or has found as many
                # batches as are kept.
                if first_epochs[producer] != epoch or len(batches) == BATCHES_KEPT:
                    del missing[producer]
            if has_reset:
                return rebuilt
            end = segment.base_offset + relative
        # One batch gives the next sequence. A marker alone does not, since it may have kept the epoch.
        missing = {
            producer_id: append_ms
            for producer_id, append_ms in missing.items()
            if producer_id not in rebuilt or not rebuilt[producer_id][1]
        }
    return rebuilt


def _states_in(
    log: LogState, segment: Segment, position: int, end: int, wanted: Mapping[int, int]
) -> Script[tuple[dict[int, ProducerStateEntry], dict[int, int], bool]]:
    """Apply the batches from `position` up to the offset `end` to an empty producer state.

    Return the resulting states, the first epoch of each producer, and whether a marker has reset all producers.
    """
    producers = Producers()
    first_epochs: dict[int, int] = {}
    resets: list[int] = []

    def take(header: Header) -> bool:
        if header.last_offset >= end:
            return True
        if header.resets_producers:
            resets.append(header.base_offset)
            producers.load({})
            first_epochs.clear()
        elif header.producer_id in wanted:
            first_epochs.setdefault(header.producer_id, header.producer_epoch)
            producers.update_written(header, header.base_offset, wanted[header.producer_id])
        return False

    yield from search.find_header(log, segment, position, take)
    return producers.states(), first_epochs, bool(resets)


def _joined(earlier: ProducerStateEntry, later: ProducerStateEntry | None) -> ProducerStateEntry:
    """Combine a producer's states from two consecutive ranges. The later one wins if their epochs differ."""
    if later is None or later[0] != earlier[0]:
        return later or earlier
    return later[0], (earlier[1] + later[1])[-BATCHES_KEPT:], later[2]
