"""Formats the empty data directory of a container's node, without ever founding a second cluster.

An empty directory may be new, or may replace a lost disk. So an empty node first asks the voters in its settings:

- If any voter is running, the cluster exists, and the node joins it without a vote.
- A voter that has never run answers on its controller port with its directory id. Once all others have answered so,
  the voter with the lowest id, the *founder*, formats itself with these voters and starts. The others then join, and
  find themselves in its set of voters.
- A founder without the broker role also waits for the question of an empty broker. A single controller has no other
  way to tell a new cluster from a lost disk.

The question is an ApiVersions request, which a running node answers without a login.
"""

import os
import socket
import struct
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from enum import Enum, auto
from pathlib import Path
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
NOTE_INTERVAL_S: Final = 10.0
_CORRELATION_ID: Final = b"rafk"
_EMPTY: Final = b"empty voter "
_ADVICE: Final = (
    "a new cluster needs all voters and a broker, each with an empty directory; else use `rafka format`"
)


class PeerState(Enum):
    """The state of a voter that has not answered with its directory id."""

    RUNNING = auto()
    UNKNOWN = auto()


def is_first_start(path: str) -> bool:
    """Return whether a directory is not formatted, or its node was stopped while it waited for the others."""
    is_waiting = os.path.exists(f"{path}/{WAITING}") and not os.path.exists(f"{path}/{DIRECTORY}")
    return is_waiting or not os.path.exists(f"{path}/{META}")


def format_at_first_start(path: str, settings: Settings, notes: Callable[[Note], None]) -> None:
    """Format a directory for which `is_first_start` holds, and return once the node may start. Raises RafkaError.

    It does nothing for a node that `storage/auto_format.py` formats, or for a controller that knows no list of voters.
    """
    roles = settings.membership.roles
    voters = _voters(settings)
    is_standalone = BROKER in roles and is_only_controller(settings)
    if is_standalone or (CONTROLLER in roles and not voters):
        return
    identity = identity_of(path, settings.node_id)
    directory_id = (identity.directory_id if identity else None) or random_uuid()
    is_founder = identity is None and settings.node_id == min(voters, default=None)
    if identity is None and not is_founder:
        # The directory id must be durable before the founder learns it.
        _format(path, settings, directory_id, NO_VOTERS)
    first_voters = _await_cluster(settings, directory_id, notes, is_founder=is_founder)
    if is_founder:
        _format(path, settings, directory_id, first_voters)
    Path(path, WAITING).unlink()
    why = "all voters are empty, so the cluster is new" if len(first_voters) else "a voter is running"
    notes(Note("info", "formatted", {"data": path, "why": why}))


def _voters(settings: Settings) -> dict[int, Address]:
    if is_only_controller(settings):
        endpoint = controller_endpoints(settings)[0]
        return {settings.node_id: (endpoint.host, endpoint.port)}
    return {node_id: split_address(address) for node_id, address in static_voters(settings.given).items()}


def _cluster_id(settings: Settings) -> str:
    return settings.given.get(CLUSTER_ID) or DEFAULT_CLUSTER_ID


def _format(path: str, settings: Settings, directory_id: Uuid, voters: VoterSet) -> None:
    files = formatted(voters, time.time_ns() // 1_000_000) | {WAITING: b""}
    format_data_dir(path, _cluster_id(settings), settings.node_id, directory_id, files)


def _await_cluster(
    settings: Settings, directory_id: Uuid, notes: Callable[[Note], None], *, is_founder: bool
) -> VoterSet:
    """Wait until a voter is running, or until this founder may begin. Return the first voters in the latter case."""
    member, voters = settings.membership, _voters(settings)
    # A broker may know only the controllers' addresses, for which -1 stands in as the id.
    peers = [(node_id, address) for node_id, address in voters.items() if node_id != settings.node_id]
    peers += [(-1, address) for address in member.bootstrap if not voters]
    has_empty_broker = Event()
    if BROKER in member.roles:
        has_empty_broker.set()
    note_at_s = 0.0
    with ExitStack() as stack:
        if CONTROLLER in member.roles:
            stack.callback(_EmptyVoter(settings, directory_id, has_empty_broker).close)
        while True:
            answers = [(node_id, _ask(settings, node_id, address)) for node_id, address in peers]
            if any(answer is PeerState.RUNNING for _, answer in answers):
                return NO_VOTERS
            empty_voters = {node_id: answer for node_id, answer in answers if isinstance(answer, bytes)}
            if is_founder and len(empty_voters) == len(peers) and has_empty_broker.is_set():
                return _voter_set(settings, empty_voters | {settings.node_id: directory_id})
            if time.monotonic() >= note_at_s:
                note_at_s = time.monotonic() + NOTE_INTERVAL_S
                silent = ",".join(
                    f"{host}:{port}" for node_id, (host, port) in peers if node_id not in empty_voters
                )
                notes(Note("info", "waiting for the other nodes", {"unanswered": silent, "why": _ADVICE}))
            time.sleep(POLL_S)


def _voter_set(settings: Settings, directory_ids: Mapping[int, Uuid]) -> VoterSet:
    listener = settings.membership.controller_names[0]
    return VoterSet(
        [
            Voter(ReplicaKey(node_id, directory_ids[node_id]), (VoterEndpoint(listener, *address),))
            for node_id, address in sorted(_voters(settings).items())
        ]
    )


def _question(settings: Settings, role: str) -> bytes:
    client_id = f"empty {role} of {_cluster_id(settings)}".encode()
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
            connection.sendall(_question(settings, BROKER if BROKER in member.roles else CONTROLLER))
            answer = connection.recv(1 << 16)
    except OSError:
        return PeerState.UNKNOWN
    if answer[:-16] == _answer_prefix(settings, node_id):
        return Uuid(answer[-16:])
    # A TLS listener answers plain text with an alert, or closes the connection.
    is_tls = settings.security_protocol(member.controller_names[0]) in TLS_PROTOCOLS
    is_running = answer[4:8] == _CORRELATION_ID or (is_tls and not answer.startswith(_EMPTY))
    return PeerState.RUNNING if is_running else PeerState.UNKNOWN


class _EmptyVoter:
    """A thread that answers on the controller port for a voter that has never run."""

    def __init__(self, settings: Settings, directory_id: Uuid, has_empty_broker: Event) -> None:
        name = settings.membership.controller_names[0]
        listener = next(listener for listener in settings.listeners if listener.name == name)
        try:
            self._socket = listening_socket(listener.host, listener.port)
        except OSError as error:
            raise RafkaError(f"cannot listen at {listener.host}:{listener.port}: {error.strerror}") from error
        self._socket.settimeout(POLL_S)
        self._answer = _answer_prefix(settings, settings.node_id) + directory_id
        self._question_of_a_broker = _question(settings, BROKER)
        self._has_empty_broker = has_empty_broker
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
                    if connection.recv(1 << 16) == self._question_of_a_broker:
                        self._has_empty_broker.set()
                connection.sendall(self._answer)
