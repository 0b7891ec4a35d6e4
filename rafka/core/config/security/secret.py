"""The value of a setting of type PASSWORD. Source: Kafka's `Password`."""

from typing import Final

HIDDEN: Final = "[hidden]"


class Secret:  # noqa: PLW1641 – a secret is never a key
    """A text that only `reveal` returns. Printed or pickled, as in a flight recording, it is `HIDDEN`."""

    __slots__ = ("_text",)

    def __init__(self, text: str) -> None:
        self._text = text

    def reveal(self) -> str:
        """Return the text."""
        return self._text

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Secret) and self._text == other._text

    def __repr__(self) -> str:
        return HIDDEN

    def __reduce__(self) -> tuple[type["Secret"], tuple[str]]:
        return Secret, (HIDDEN,)
