"""Measures the pieces of which a response consists: buffers, and slices of files."""

from collections.abc import Iterable

from rafka.core.types import FileSlice, Piece
from rafka.speedups import hot


@hot
def sizes_of(pieces: Iterable[Piece]) -> list[int]:
    """Return the size of each piece in bytes."""
    return [piece.length if isinstance(piece, FileSlice) else len(piece) for piece in pieces]
