"""Measures the pieces of which a response consists: buffers, and slices of files."""

from collections.abc import Iterable

from rafka.core.types import FileSlice, Piece
from rafka.speedups import hot


@hot
def sizes_of(pieces: Iterable[Piece]) -> list[int]:
    """Return the size of each piece in bytes."""
    return [piece.length if isinstance(piece, FileSlice) else len(piece) for piece in pieces]


@hot
def total_size(pieces: Iterable[Piece]) -> int:
    """Return the size of all pieces together."""
    size_bytes = 0
    for piece in pieces:
        if isinstance(piece, FileSlice):
            size_bytes += piece.length
        else:
            size_bytes += len(piece)
    return size_bytes
