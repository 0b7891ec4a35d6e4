"""The errors of the native client. All derive from `rafka.client.errors.ClientError`."""

from typing import Final

from rafka.client.errors import AuthenticationFailed, ClientError


class Refused(ClientError):
    """The broker answered a command with NO."""

    def __init__(self, code: str, sentence: str, details: tuple[str, ...] = ()) -> None:
        super().__init__(f"{sentence} [{' '.join((code, *details))}]")
        self.code = code
        """The response code, such as "TOOBIG"."""
        self.sentence = sentence
        """The broker's explanation."""
        self.details = details
        """The items that follow the code."""


class NotFound(Refused):
    """There is no such topic or partition."""


class AlreadyExists(Refused):
    """The topic exists already."""


class NotPermitted(Refused):
    """An ACL or the tenant forbids the call."""


class LoginFailed(Refused, AuthenticationFailed):
    """The broker has refused the credentials, or has not proved that it knows them."""


class Conflict(Refused):
    """The log does not end at the position of a conditional append."""

    @property
    def end(self) -> int:
        """The offset at which the log ends."""
        return int(self.details[0])


class Diverged(Refused):
    """The log is not the one that the position was read from."""


class PartitionsLost(Refused):
    """The member no longer has a partition. The group delivers its unstored records again."""


class NotHeld(Refused):
    """The member of a share group no longer holds the record, which the group delivers again."""


class BrokenProtocol(ClientError):
    """The broker's response breaks the protocol, or the broker did not understand a command."""


class WrongHash(ClientError):
    """A record does not have the hash that the broker states."""


class MaybeStored(ClientError):
    """An append has failed after an attempt whose outcome is unknown. Its records are stored once, or not at all."""

    def __init__(self, cause: ClientError) -> None:
        super().__init__(f"the records may or may not be stored: {cause}")
        self.cause = cause


class RepeatConflict(Conflict, MaybeStored):
    """A conditional append has met a conflict after an attempt whose outcome is unknown, such as a referral."""

    def __init__(self, cause: Conflict) -> None:
        super().__init__(cause.code, cause.sentence, cause.details)
        self.cause = cause


class Unproven(ClientError):
    """The records are stored, at the offsets from `first` to `last`, but there is no receipt."""

    def __init__(self, why: str, first: int, last: int) -> None:
        super().__init__(f"offsets {first} to {last} are stored, but have no receipt: {why}")
        self.first = first
        self.last = last


_KINDS: Final[dict[str, type[Refused]]] = {
    "NONEXISTENT": NotFound,
    "ALREADYEXISTS": AlreadyExists,
    "NOPERM": NotPermitted,
    "LOGIN": LoginFailed,
    "AUTHENTICATIONFAILED": LoginFailed,
    "CONFLICT": Conflict,
    "DIVERGED": Diverged,
    "FENCED": PartitionsLost,
    "NOTHELD": NotHeld,
}


def refusal(code: str, sentence: str, details: tuple[str, ...] = ()) -> Refused:
    """Return the error for a code."""
    return _KINDS.get(code, Refused)(code, sentence, details)


def code_in(error: ClientError | None) -> str:
    """Return the code of a refusal; "" for any other outcome."""
    return error.code if isinstance(error, Refused) else ""
