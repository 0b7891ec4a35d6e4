"""Randomness from the operating system. State machines get it at construction, so that a simulation can replace it."""

import os


class SystemEntropy:
    """Draws from the system's generator; satisfies `rafka.core.machine.Entropy`."""

    __slots__ = ()

    def below(self, bound: int) -> int:
        """Draw a uniformly distributed int in [0, bound)."""
        assert bound > 0
        bits = (bound - 1).bit_length()
        size = (bits + 7) // 8
        # Draw as many bits as the bound needs, and reject a number that is too large. Fewer than half of them are.
        while True:
            drawn = int.from_bytes(os.urandom(size)) >> (size * 8 - bits)
            if drawn < bound:
                return drawn

    def bytes(self, count: int) -> bytes:
        """Draw `count` random bytes."""
        return os.urandom(count)
