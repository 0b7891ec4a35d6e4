"""What the operator's scripts yield, and what a driver sends back. Each task is one such script.

    ApiRequest     ApiResponse
    NextEvent      an event of the watch at that path, which stays open until the next Rest; None at its end
    ClusterScript  the script's result, or its ClientError
    Rest           the time of a monotonic clock in ms
    WakeTask, TaskNote   nothing

A task blocks only itself, so a cluster that does not answer holds up no other.
"""

from collections.abc import Callable, Generator
from typing import Any, Literal, NamedTuple, TypeAlias, TypeVar

from rafka.client.network.network_client import NetworkClient
from rafka.client.script import Steps
from rafka.client.settings import ClientSettings
from rafka.core.shape import field, value

T = TypeVar("T")
ApiObject: TypeAlias = dict[str, Any]
"""An object of Kubernetes, as its JSON."""


class OperatorTask(NamedTuple):
    """name: that of a RafkaCluster; for a watch, the kind."""

    role: Literal["namespace", "watch", "nodes", "contents"]
    name: str = ""


@value
class ApiRequest:
    method: str
    path: str
    body: ApiObject | None = field(default=None, repr=False)


@value
class ApiResponse:
    """status: 0 if there was no answer, and the body's `message` says why."""

    status: int
    body: ApiObject = field(repr=False)


@value
class NextEvent:
    """A driver ends a watch that has been silent for `timeout_s`."""

    path: str
    timeout_s: int


@value
class ClusterScript:
    """Run a client script on new connections, within the settings' `operation_timeout_ms`."""

    settings: ClientSettings
    attempt: Callable[[NetworkClient], Steps[Any]]
    about: str


@value
class Rest:
    """Wait. is_light: only until the task is woken, which may have happened since its last rest."""

    ms: int
    is_light: bool = True


@value
class WakeTask:
    """Start a task if it does not run. Otherwise end its rest, unless `only_start`."""

    task: OperatorTask
    only_start: bool = False


@value
class TaskNote:
    text: str


OperatorStep: TypeAlias = ApiRequest | NextEvent | ClusterScript | Rest | WakeTask | TaskNote
OperatorSteps: TypeAlias = Generator[OperatorStep, Any, T]
