"""The migration's tables know every new or renamed field and class.

This is the quick check: it migrates snapshots that the releases once wrote (`samples.py`), so it needs neither a child
process nor the git history. `test_migration.py` runs the releases themselves, and replays their recordings.
"""

import lzma
import pickle
from pathlib import Path
from types import SimpleNamespace

import pytest

from rafka.core.config.security.secret import Secret
from rafka.core.recording.format import RecordingError
from rafka.core.recording.frozen import SnapshotUnpickler, freeze
from rafka.sim.replay.replayer import ReplayEntropy
from rafka.sim.snapshots.converter import resolve
from rafka.sim.snapshots.migration import ADDED, MIGRATED_SOURCES, RELEASED_SOURCE, migrate

SAMPLES = Path(__file__).with_name("samples.pickle.xz")
"""By the source hash of a release: its snapshots, each with the secrets of its settings."""


def migrated_classes(source):
    """Migrate the stored snapshots of a release, and return the names of the classes in the results."""
    entropy = ReplayEntropy()
    names = set()
    for data, secrets in pickle.loads(lzma.decompress(SAMPLES.read_bytes()))[source]:
        settings = SimpleNamespace(secrets={name: Secret(text) for name, text in secrets.items()})
        unpickler = SnapshotUnpickler(freeze(migrate(data, entropy, source, settings), entropy), entropy)
        unpickler.load()  # refuses any stand-in that is left
        names |= {type(loaded).__name__ for loaded in unpickler.memo.copy().values()}
    return names


@pytest.mark.parametrize("source", MIGRATED_SOURCES, ids=["d79be88", "cd8a2fb", "56d6f019"])
def test_stored_snapshots_get_all_of_todays_fields(source):
    assert migrated_classes(source) >= {"Log", "Traffic", "DelayedFetch", "LeaderState", "ReplicaFetcher"}


def test_a_new_field_without_a_row_is_found(monkeypatch):
    monkeypatch.delitem(ADDED, resolve("core.log.segment.Segment"))
    with pytest.raises(RecordingError, match="extend ADDED"):
        migrated_classes(RELEASED_SOURCE)
