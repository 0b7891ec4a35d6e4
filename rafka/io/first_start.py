"""Formats the empty data directory of a container's node, without ever founding a second cluster.

An empty directory may be new, or may replace a lost disk. So an empty node first asks the voters in its settings:

- If any voter is running, the cluster exists, and the node joins it without a vote.
- Otherwise the node stays unformatted, unless the operator has declared the cluster new. No node can tell a new
  cluster from one whose voters have all lost their disks while its brokers are down.
- In a new cluster, a voter that has never run answers on its controller port with its directory id. Once all others
  have answered so, the voter with the lowest id, the *founder*, formats itself with these voters and starts. The
  others then join, and find themselves in its set of voters.
- The operator may forget to withdraw the declaration. So the founder listens for some seconds first, and founds
  nothing if a formatted node looks for its controllers.

The question is an ApiVersions request, which a running node answers without a login.
"""

import os
import socket
import struct
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from enum import Enum, auto
from threading import Event, Thread
from typing import Final

from rafka.core.config.quorum import BROKER, CLUSTER_ID, CONTROLLER, static_voters
from rafka.core.config.security.listeners import TLS_PROTOCOLS
from rafka.core.config.settings import Settings
from rafka.core.effects import Note
from rafka.core.errors import RafkaError
from rafka.core.machine import Address
from rafka.core.node.quorum.bootstrap import controller_endpoints, formatted
from rafka.core.node.quorum.config import DIRECTORY
from rafka.core.raft.voters import NO_VOTERS, ReplicaKey, Voter, VoterEndpoint, VoterSet
from rafka.core.types import Uuid
from rafka.formats.address import split_address
from rafka.io.drivers.sockets import listening_socket
from rafka.io.storage.auto_format import is_only_controller
from rafka.io.storage.datadir import META, format_data_dir, identity_of, random_uuid

DEFAULT_CLUSTER_ID: Final = "5L6g3nShT-eMCtK--X86sw"
"""The id that Apache's image uses without CLUSTER_ID."""
WAITING: Final = ".awaits-cluster"
"""Marks a directory that this module has formatted, until the node has seen a running voter."""
POLL_S: Final = 0.2
TIMEOUT_S: Final = 2.0
LISTEN_S: Final = 3.0
"""How long a founder listens. A formatted node tries to reach its controllers about once a second."""
NOTE_INTERVAL_S: Final = 10.0
_CORRELATION_ID: Final = b"rafk"
_EMPTY: Final = b"empty voter "
_AWAITS_VOTERS: Final = "a new cluster needs all of its voters"
_NOT_NEW: Final = (
    "a formatted node or a client has called this voter, so the cluster is not new: restore the voters"
)


class PeerState(Enum):
    """The state of a voter that has not answered with its directory id."""

    RUNNING = auto()
    UNKNOWN = auto()


def is_first_start(path: str) -> bool:
    """Return whether a directory is not formatted, or its node was stopped while it waited for the others."""
    has_metadata_log = os.path.exists(f"{path}/{DIRECTORY}")
    is_waiting = os.path.exists(f"{path}/{WAITING}") and not has_metadata_log
    return is_waiting or not os.path.exists(f"{path}/{META}")


def can_format_itself(settings: Settings) -> bool:
    """Return False for a node that `storage/auto_format.py` formats, and for a controller without a list of voters."""
    roles = settings.membership.roles
    is_standalone = BROKER in roles and is_only_controller(settings)
    return not is_standalone and (CONTROLLER not in roles or bool(_voters(settings)))


def format_at_first_start(
    path: str, settings: Settings, notes: Callable[[Note], None], *, is_new_cluster: bool
) -> None:
    """Format a directory for which `is_first_start` holds, if that is safe. Raises RafkaError.

    In a new cluster it returns only once the node may start.
    """
    if not can_format_itself(settings):
        return
    if is_new_cluster:
        _format_for_new_cluster(path, settings, notes)
    elif settings.given.get(CLUSTER_ID) and not os.path.exists(f"{path}/{META}"):
        answers = (_ask(settings, node_id, address) for node_id, address in _peers(settings))
        if PeerState.RUNNING in answers:
            _format(path, settings, random_uuid(), NO_VOTERS)
            _finish(path, notes, NO_VOTERS)


def _format_for_new_cluster(path: str, settings: Settings, notes: Callable[[Note], None]) -> None:
    identity = identity_of(path, settings.node_id)
    directory_id = (identity.directory_id if identity else None) or random_uuid()
    is_founder = identity is None and settings.node_id == min(_voters(settings), default=None)
    if identity is None and not is_founder:
        # The directory id must be durable before the founder learns it.
        _format(path, settings, directory_id, NO_VOTERS)
    first_voters = _await_cluster(settings, directory_id, notes, is_founder=is_founder)
    if is_founder:
        _format(path, settings, directory_id, first_voters)
    _finish(path, notes, first_voters)


def _finish(path: str, notes: Callable[[Note], None], first_voters: VoterSet) -> None:
    os.unlink(f"{path}/{WAITING}")
    why = "all voters are empty, so the cluster is new" if len(first_voters) else "a voter is running"
    notes(Note("info", "formatted", {"data": path, "why": why}))


def _voters(settings: Settings) -> dict[int, Address]:
    if is_only_controller(settings):
        endpoint = controller_endpoints(settings)[0]
        return {settings.node_id: (endpoint.host, endpoint.port)}
    return {node_id: split_address(address) for node_id, address in static_voters(settings.given).items()}


def _peers(settings: Settings) -> list[tuple[int, Address]]:
    """Return the other voters. A broker may know only their addresses, for which -1 stands in as the id."""
    if voters := _voters(settings):
        return [(node_id, address) for node_id, address in voters.items() if node_id != settings.node_id]
    return [(-1, address) for address in settings.membership.bootstrap]


def _cluster_id(settings: Settings) -> str:
    return settings.given.get(CLUSTER_ID) or DEFAULT_CLUSTER_ID


def _format(path: str, settings: Settings, directory_id: Uuid, voters: VoterSet) -> None:
    files = formatted(voters, time.time_ns() // 1_000_000) | {WAITING: b""}
    format_data_dir(path, _cluster_id(settings), settings.node_id, directory_id, files)


def _await_cluster(
    settings: Settings, directory_id: Uuid, notes: Callable[[Note], None], *, is_founder: bool
) -> VoterSet:
    """Wait until a voter is running, or until this founder may begin. Return the first voters in the latter case."""
    peers = _peers(settings)
    has_heard_formatted_node = Event()
    listen_until_s = time.monotonic() + LISTEN_S
    note_at_s = 0.0
    noted_why = ""
    with ExitStack() as stack:
        if CONTROLLER in settings.membership.roles:
            stack.callback(_EmptyVoter(settings, directory_id, has_heard_formatted_node).close)
        while True:
            answers = [(node_id, _ask(settings, node_id, address)) for node_id, address in peers]
            if any(answer is PeerState.RUNNING for _, answer in answers):
                return NO_VOTERS
            empty_voters = {node_id: answer for node_id, answer in answers if isinstance(answer, bytes)}
            seems_new = time.monotonic() >= listen_until_s and not has_heard_formatted_node.is_set()
            if is_founder and len(empty_voters) == len(peers) and seems_new:
                return _voter_set(settings, empty_voters | {settings.node_id: directory_id})
            why = _NOT_NEW if is_founder and has_heard_formatted_node.is_set() else _AWAITS_VOTERS
            if time.monotonic() >= note_at_s or why != noted_why:
                noted_why = why
                note_at_s = time.monotonic() + NOTE_INTERVAL_S
                silent = ",".join(
                    f"{host}:{port}" for node_id, (host, port) in peers if node_id not in empty_voters
                )
                notes(Note("info", "waiting for the other nodes", {"unanswered": silent, "why": why}))
            time.sleep(POLL_S)


def _voter_set(settings: Settings, directory_ids: Mapping[int, Uuid]) -> VoterSet:
    listener = settings.membership.controller_names[0]
    return VoterSet(
        [
            Voter(ReplicaKey(node_id, directory_ids[node_id]), (VoterEndpoint(listener, *address),))
            for node_id, address in sorted(_voters(settings).items())
        ]
    )


def _question(settings: Settings) -> bytes:
    client_id = f"empty node of {_cluster_id(settings)}".encode()
    # The API key of ApiVersions, its version 0, and the rest of the request header.
    request = struct.pack(">hh4sh", 18, 0, _CORRELATION_ID, len(client_id)) + client_id
    return len(request).to_bytes(4) + request


def _answer_prefix(settings: Settings, node_id: int) -> bytes:
    return _EMPTY + f"{node_id} of {_cluster_id(settings)} ".encode()


def _ask(settings: Settings, node_id: int, address: Address) -> Uuid | PeerState:
    """Return the directory id of a voter that has never run, or else its state."""
    member = settings.membership
    try:
        with socket.create_connection(address, TIMEOUT_S) as connection:
            connection.sendall(_question(settings))
            answer = connection.recv(1 << 16)
    except OSError:
        return PeerState.UNKNOWN
    # An empty voter's answer ends with its directory id of 16 bytes.
    if answer[:-16] == _answer_prefix(settings, node_id):
        return Uuid(answer[-16:])
    # A TLS listener answers plain text with an alert, or closes the connection.
    is_tls = settings.security_protocol(member.controller_names[0]) in TLS_PROTOCOLS
    is_running = answer[4:8] == _CORRELATION_ID or (is_tls and not answer.startswith(_EMPTY))
    return PeerState.RUNNING if is_running else PeerState.UNKNOWN


class _EmptyVoter:
    """A thread that answers on the controller port for a voter that has never run."""

    def __init__(self, settings: Settings, directory_id: Uuid, has_heard_formatted_node: Event) -> None:
        name = settings.membership.controller_names[0]
        listener = next(listener for listener in settings.listeners if listener.name == name)
        try:
            self._socket = listening_socket(listener.host, listener.port)
        except OSError as error:
            raise RafkaError(f"cannot listen at {listener.host}:{listener.port}: {error.strerror}") from error
        self._socket.settimeout(POLL_S)
        self._answer = _answer_prefix(settings, settings.node_id) + directory_id
        self._question = _question(settings)
        self._has_heard_formatted_node = has_heard_formatted_node
        self._is_closed = False
        self._thread = Thread(target=self._serve, name="first-start", daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._is_closed = True
        self._thread.join()
        self._socket.close()

    def _serve(self) -> None:
        while not self._is_closed:
            with suppress(OSError), self._socket.accept()[0] as connection:
                connection.settimeout(TIMEOUT_S)
                with suppress(TimeoutError):  # a closed connection could pass for a running TLS listener
                    # A probe of the port sends nothing, or at most a line end.
                    if not self._question.startswith(connection.recv(1 << 16).strip()):
                        self._has_heard_formatted_node.set()
                connection.sendall(self._answer)
