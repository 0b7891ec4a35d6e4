"""Measures the pieces of which a response consists: buffers, and slices of files."""

from collections.abc import Iterable

from rafka.core.types import FileSlice, Piece
from rafka.speedups import hot


@hot
def longest_slice(pieces: Iterable[Piece]) -> int:
    """Return the size of the longest slice of a file; 0 if all pieces are buffers."""
    size_bytes = 0
    for piece in pieces:
        if isinstance(piece, FileSlice):
            size_bytes = max(size_bytes, piece.length)
    return size_bytes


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
