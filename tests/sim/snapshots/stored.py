"""Reads the snapshots that the released versions once wrote. `samples.py` writes the file."""

import lzma
import pickle
from functools import cache
from pathlib import Path
from types import SimpleNamespace

from rafka.core.config.security.secret import Secret

SAMPLES = Path(__file__).with_name("samples.pickle.xz")
"""By the source hash of a release: its snapshots, each with the secrets of its settings."""


@cache
def stored_snapshots(source):
    """Return the snapshots of a release, each with a stand-in for its recorded settings."""
    return [
        (data, SimpleNamespace(secrets={name: Secret(text) for name, text in secrets.items()}))
        for data, secrets in pickle.loads(lzma.decompress(SAMPLES.read_bytes()))[source]
    ]
