"""What can go wrong in a topology."""


class TopologyError(ValueError):
    """The topology has a mistake. It is raised while the topology is built, before any record is read."""


class ApplicationNameError(TopologyError):
    """The application's name is invalid, or too long for the topics that are named after it."""


class ProcessingFailed(Exception):
    """A record could not be read or written, or a function of the topology raised; that error is the cause.

    The task's state is then half changed: nothing of it since the last commit may be committed.
    """


class UnreadableRecord(ProcessingFailed):
    """A record could not be read, by a step that has no dead-letter topic."""


class TimeFailed(ProcessingFailed):
    """A function raised on work that the passing of time triggered, such as the result of a closed window."""


class DroppedRecord(Exception):
    """The error that a dead letter names if a step has dropped the record as late, or for lack of a key."""


class FutureTime(Exception):
    """A record's event time is so far ahead of the clock that it would make the records after it late."""


class ResultRefused(Exception):
    """The broker refuses a record's result, or the changelog record of the state that it leads to."""


class StoreFailed(Exception):
    """A store cannot be used. The current record is not at fault, so it never becomes a dead letter."""
