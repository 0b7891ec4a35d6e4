"""Starts a node: a chain of stages that leads from a data directory to a node that serves.

    OPENING     list the directory, replay the journal, open the metadata log and the quorum's other files
    JOINING     in a cluster: accept connections; wait until the image has caught up with the leader
    BOOTING     append this start's metadata records, and wait until they are committed
    RECOVERING  open the log of every partition of the image whose directory is there, some at a time
    LOADING     replay the coordinators' short logs (long ones load in the background); on a single node, raise the
                leader epochs if needed
    LISTENING   accept connections; in a cluster, wait to be unfenced
    SERVING

A single node has its whole metadata image at once, and elects itself meanwhile. A cluster node listens first, so
that its peers can reach it, and registers; its image is complete once it contains that registration. Client
requests are held until the node serves.

The complete image has every decision from before this start, so it tells what to do with each directory that
belongs to no local partition:

- A replica that was reassigned, or whose topic was deleted, is removed, as it would be at run time.
- A log of a topic unknown to the metadata is renamed, as Kafka renames stray logs. Controllers with lost or
  restored disks forget topics, so it may be the last copy, even if a new topic has the same name. The same holds
  for a replica that moved to brokers of which none can lead. The log of a diskless partition is only a cache, and is
  removed even then.
- A deletion that a crash interrupted is completed, and an interrupted creation is undone.
- Any other directory stays, with a warning, until a new topic needs its name.
"""

from collections.abc import Mapping
from enum import Enum
from typing import TYPE_CHECKING

from rafka.core.config.cordoned import CORDONED
from rafka.core.config.from_kafka import unapplied_protections
from rafka.core.config.log import UNPACK_LIMIT
from rafka.core.config.native import native_listeners
from rafka.core.config.security.encryption import ALLOW_MISSING, KEY_FILE
from rafka.core.config.settings import Settings
from rafka.core.effects import List, Listen, Stop
from rafka.core.errors import RafkaError, StorageError
from rafka.core.events import Entry, Failed, Listed, Listening
from rafka.core.log.directory import (
    IDENTITY,
    STRAY,
    discard,
    entries_of,
    leftovers,
    owner_of,
    put_aside,
    remove,
)
from rafka.core.log.formats.journal import JOURNAL
from rafka.core.log.journal.journal import Journal
from rafka.core.log.journal.postponed import PostponedReplay
from rafka.core.log.journal.replay import SegmentWrites, replay_journal
from rafka.core.machine import Outbox
from rafka.core.metadata.configs.encryption import missing_keys
from rafka.core.metadata.configs.stored_settings import stored_settings
from rafka.core.metadata.configs.unused_protections import unenforced_acls, unused_protections
from rafka.core.metadata.image import NO_LEADER, TopicImage
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.partitions import Partitions, directory_of
from rafka.core.node.quorum.config import BOOTSTRAP_FILE
from rafka.core.node.quorum.config import DIRECTORY as METADATA_DIRECTORY
from rafka.core.node.replicas.manager import is_spare
from rafka.core.node.requests.controller import ControllerRuntime
from rafka.core.node.restart.clean_shutdown import NO_EPOCH, take_clean_shutdown
from rafka.core.node.restart.end_recorder import EndRecorder
from rafka.core.node.restart.epochs import LeaderEpochs
from rafka.core.node.script_pool import ScriptPool
from rafka.core.node.validation.unpack_limits import raise_unpack_limits
from rafka.core.raft.forced import generation_of
from rafka.core.raft.raft import PersistentState
from rafka.core.script import Script, StartedScript, run
from rafka.core.shape import field, mutable
from rafka.core.types import ZERO_UUID, File, Now, Uuid

if TYPE_CHECKING:
    from rafka.core.node.cluster.membership import ClusterMembership

LOGS_AT_ONCE = 64
FATAL = 1
"""The exit code of a failed start."""
SERVING = "serving"
"""The log line of a completed start, with host and port."""
UNOWNED = "directory of no topic"
CANNOT_START = "cannot start"
"""The log line of a failed start, with the reason."""


class Stage(Enum):
    """The stages of a start-up."""

    OPENING = 0
    JOINING = 1
    BOOTING = 2
    RECOVERING = 3
    LOADING = 4
    LISTENING = 5
    SERVING = 6
    FAILED = 7


@mutable(repr=False)
class Startup:
    """Takes a node to SERVING, or stops it and logs the reason."""

    out: Outbox
    control: ControllerRuntime
    partitions: Partitions
    coordinators: Coordinators
    settings: Settings
    member: "ClusterMembership | None" = None
    stage: Stage = Stage.OPENING
    ports: list[int] = field(factory=list)
    """The bound port of each listener."""
    last_epoch: int = NO_EPOCH
    """The broker epoch of the previous run, if that shut down cleanly."""
    epochs: LeaderEpochs = field(init=False)
    ends: EndRecorder = field(init=False)
    _opening: StartedScript[str | list[Entry]] = field(init=False)
    _stored: PersistentState | None = None
    """The quorum's state as read from disk."""
    _pool: ScriptPool = field(init=False)
    _restored: dict[File, range] = field(factory=dict)
    """The bytes of segments that the journal's replay has made durable."""
    _postponed: PostponedReplay | None = None
    """The rest of that replay if the disk is full, until the logs are open."""

    def __attrs_post_init__(self) -> None:
        self.epochs = LeaderEpochs(self.out, self.control, self.partitions)
        shortened = None if self.member is None else self.member.log_ends.shortened
        self.ends = EndRecorder(self.out, self.partitions, self.control.quorum, shortened)
        self._pool = ScriptPool(self.out, LOGS_AT_ONCE)
        self._opening = run(self._open(), self.out, self._opened)

    @property
    def has_open_logs(self) -> bool:
        """Whether the logs are recovered, and the shards loaded or loading in the background."""
        return self.stage in (Stage.LISTENING, Stage.SERVING)

    def has_failed(self) -> bool:
        """Return whether the node has given up, and asked to stop."""
        return self.stage is Stage.FAILED

    def tick(self, now: Now) -> None:
        """Begin the next stage if the present one is done; once a turn."""
        if self.stage is Stage.JOINING and self.control.quorum.is_current and self._is_known:
            self._boot(now)
        needs_quorum = self.stage in (Stage.JOINING, Stage.BOOTING) or self.epochs.is_pending
        if needs_quorum and self.control.quorum.broken is not None:
            self.give_up(self.control.quorum.broken)
        elif self.stage is Stage.BOOTING:
            self._continue_boot(now)
        if self.stage is Stage.RECOVERING and self._pool.is_idle:
            self._load(now)
        self.epochs.tick(now)
        if self.stage is Stage.LOADING and self._pool.is_idle and not self.epochs.is_writing:
            self.coordinators.end_loading()
            self.stage = Stage.LISTENING
            if self.member is None:
                self._listen()
            else:
                self.member.logs_opened(now)
        if self.stage is Stage.LISTENING and self.member is not None and self.member.is_unfenced:
            self.member.compare_clocks()
            self._serve(now)

    @property
    def _is_known(self) -> bool:
        """Whether the image has this run's registration. A single node needs none."""
        return self.member is None or self.member.is_registered

    def listening(self, event: Listening, now: Now) -> None:
        """Record a bound listener. After the last one the node serves, or joins its cluster."""
        self.ports.append(event.port)
        if len(self.ports) == len(self.settings.listeners):
            if self.stage is Stage.JOINING:
                assert self._stored is not None
                assert self.member is not None
                self.control.quorum.open(self._stored, now)
                self.member.begin(self.ports, self.last_epoch, now)
            else:
                self._serve(now)

    def failed(self, event: Failed) -> None:
        """Stop the node: a listener cannot be bound."""
        listener = self.settings.listeners[len(self.ports)]
        self.give_up(f"cannot listen at {listener.host}:{listener.port}: {event.text}")

    def give_up(self, reason: str) -> None:
        """Stop the node with a note that says why."""
        self.stage = Stage.FAILED
        self.epochs.end()
        self.out.note("error", CANNOT_START, reason=reason)
        self.out.effects.append(Stop(FATAL))

    # ---- stages ------------------------------------------------------------------------------------

    def _open(self) -> Script[str | list[Entry]]:
        """Do the OPENING stage. Return the entries of the data directory, or the reason why the node cannot start."""
        listed = yield List(File(""))
        if not isinstance(listed, Listed):
            assert isinstance(listed, Failed)
            return f"the data directory cannot be listed: {listed.text}"
        try:
            yield from self._open_journal(listed.entries)
        except StorageError as error:
            return f"the journal, which may have acknowledged records, cannot be replayed: {error}"
        try:
            self.last_epoch = yield from take_clean_shutdown(listed.entries)
            self.epochs.read(listed.entries)
            yield from self.ends.read(listed.entries, is_copy=self.control.restored.is_pending)
            if self.member is not None and self.member.is_broker:
                yield from self._note_start(self.member, listed.entries)
        except StorageError as error:
            return f"the files of the last shutdown cannot be read or removed: {error}"
        for entry in listed.entries:
            if entry.name == BOOTSTRAP_FILE and self.member is not None:
                from rafka.core.node.security.bootstrap_users import read_bootstrap_users

                users = yield from read_bootstrap_users(entry)
                if isinstance(users, str):
                    return users
                self.control.controller.bootstrap_users = users
        quorum_state = yield from self.control.quorum.load()
        if isinstance(quorum_state, str):
            return quorum_state
        self.ends.compare_metadata()
        self._stored = quorum_state
        return listed.entries

    def _open_journal(self, entries: list[Entry]) -> Script[None]:
        """Replay the journal that a crash has left, whatever the settings are now. Raises StorageError."""
        partitions = self.partitions
        postponed: SegmentWrites = {}
        if any(entry.name == JOURNAL for entry in entries):
            self._restored = yield from replay_journal(self.out, LOGS_AT_ONCE, postponed)
        if postponed:
            # Even if the journal is now turned off, the logs must learn from one that they are held.
            partitions.journal = partitions.journal or Journal(self.out, self.control.controller.entropy, 0)
            self._postponed = PostponedReplay(partitions.journal, postponed, self._restored)
        elif partitions.journal is not None:
            partitions.journal.begin()

    def _note_start(self, member: "ClusterMembership", entries: list[Entry]) -> Script[None]:
        """Read the earlier incarnations, and add this one. A full disk must not prevent the start."""
        from rafka.core.node.restart.incarnations import add_incarnation, read_incarnations

        member.earlier_incarnations = yield from read_incarnations(entries)
        try:
            yield from add_incarnation(entries, member.incarnation)
        except StorageError as error:
            self.out.note("warning", "start not noted", reason=str(error))

    def _opened(self, result: str | list[Entry] | None, now: Now) -> None:
        if isinstance(result, str):
            self.give_up(result)
            return
        assert self._stored is not None
        if self.member is not None:
            self.stage = Stage.JOINING
            self._listen()
        else:
            self.control.quorum.open(self._stored, now)
            self._boot(now)

    def _boot(self, now: Now) -> None:
        self.stage = Stage.BOOTING
        self._stored = None
        if self.control.quorum.broken is not None:
            return
        self.epochs.measure_age(now)
        try:
            self.control.boot(now)
        except RafkaError as error:  # a log that a newer version has written
            self.give_up(str(error))

    def _continue_boot(self, now: Now) -> None:
        self.control.quorum_changed(now)
        error = self.control.boot_error
        if error is not None and not self.control.image.brokers:  # otherwise `epochs` tries again
            self.give_up(f"the metadata log cannot be written: {error.name}")
        elif self.control.is_settled and self._check_authorizer() and self._check_keys():
            self._recover()

    def _check_authorizer(self) -> bool:
        """Return whether the start goes on. A restored node, above all, may have lost its configuration."""
        if reason := unenforced_acls(self.control.image, self.settings):
            self.give_up(reason)
        return not reason

    def _check_keys(self) -> bool:
        """Report missing encryption keys, and return whether the start goes on."""
        is_broker = self.member is None or self.member.is_broker
        missing = missing_keys(self.control.image, self.partitions.keyring) if is_broker else []
        if missing and self.settings.given.get(ALLOW_MISSING) != "true":
            self.give_up(
                f"{'; '.join(missing)}. No record was changed: give the broker the key, as with {KEY_FILE}, "
                f"or set {ALLOW_MISSING}=true to serve the other topics"
            )
            return False
        for reason in missing:
            self.out.note("error", "encryption key missing", reason=reason)
        return True

    def _recover(self) -> None:
        """Begin the RECOVERING stage: open the local partitions, and deal with the directories that belong to none."""
        entries, self._opening.result = self._opening.result, None
        assert isinstance(entries, list)
        self.stage = Stage.RECOVERING
        directories, deleted = {entry.name: None for entry in entries if entry.is_dir}, leftovers(entries)
        del entries  # the partitions can use its memory
        directories.pop(METADATA_DIRECTORY, None)
        directories.pop(JOURNAL, None)
        image = self.control.image
        if (self.member is None or self.member.is_broker) and (raised := raise_unpack_limits(image)):
            reason = f"max.message.bytes lets their records unpack to more than usual: set {UNPACK_LIMIT} to limit that"
            self.out.note(
                "warning", "large batches allowed", topics=len(raised), first=raised[0], reason=reason
            )
        # As the image is now: a topic may be deleted while the logs are being opened.
        known_topics = {
            **dict.fromkeys(topic.topic_id for topic in image.changes.deleted),
            **image.topics_by_id,
        }
        logs_on_disk, spare_logs = [], set()
        for topic in image.topics.values():
            config = image.log_config(topic.name)
            for assignment in topic.partitions_on(image.node_id):
                index = assignment.index
                partition = self.partitions.create(topic.name, topic.topic_id, index, config)
                self.partitions.open(partition)
                directory = directory_of(topic.name, index)
                if directory in directories:
                    del directories[directory]
                    logs_on_disk.append(partition.log)
                    # A spare replica is one that no election needs, while another broker leads.
                    if is_spare(assignment, image.node_id):
                        spare_logs.add(partition.log)
                elif self.partitions.durable_ends.of(partition.log.identity).synced:
                    # The log's directory is gone, and recovery corrects the record of its durable end.
                    logs_on_disk.append(partition.log)
        restored, self._restored = self._restored, {}
        self._pool.add_each(
            log.recover(known_topics, restored=restored, is_spare=log in spare_logs) for log in logs_on_disk
        )
        for doomed in deleted:
            del directories[doomed]
            self._pool.add(self._clear(doomed))
        for name in directories:
            if name.endswith(STRAY):
                self.out.note("warning", UNOWNED, directory=name)
            else:
                self._pool.add(self._clear_stray(File(name), known_topics))
        image.changes.clear()

    def _clear(self, directory: File) -> Script[None]:
        try:
            yield from remove(directory)
        except StorageError as error:
            self.out.note("warning", "log not removed", log=directory, reason=str(error))

    def _clear_stray(self, directory: File, known_topics: Mapping[Uuid, TopicImage | None]) -> Script[None]:
        """Remove or rename a log that the image does not assign to this broker.

        `known_topics` has the topics of the metadata by id, with None for a deleted one.
        """
        try:
            entries = (yield from entries_of(directory)) or []
            topic_id = yield from owner_of(directory, entries)
            is_empty_log = not entries and directory.rpartition("-")[2].isdecimal()
            if is_empty_log or (topic_id is None and [entry.name for entry in entries] == [IDENTITY]):
                self.out.note("info", "replica removed", log=directory)  # a crash interrupted its creation
                yield from remove(directory)
            elif topic_id is None or topic_id == ZERO_UUID:
                self.partitions.unowned[directory] = None
                self.out.note("warning", UNOWNED, directory=directory)
            elif topic_id in known_topics and self._may_discard(directory, known_topics[topic_id]):
                self.out.note("info", "replica removed", log=directory)
                yield from discard(directory, topic_id)
            else:
                aside = yield from put_aside(directory, topic_id)
                self.out.note("warning", "log put aside", log=directory, directory=aside)
        except StorageError as error:
            self.out.note("warning", "log not removed", log=directory, reason=str(error))

    def _may_discard(self, directory: File, topic: TopicImage | None) -> bool:
        """Whether a log that the image does not assign to this broker may be deleted rather than renamed.

        The log of an existing topic is kept if an operator has forced a new quorum (`quorum/rewrite.py`) since this
        broker's last epoch: the metadata that was lost then may have assigned the log to this broker.
        """
        is_forced_since = generation_of(self.control.image.offset) > generation_of(self.last_epoch)
        if topic is None:
            return True
        is_cache = self.control.image.log_config(topic.name).is_diskless
        return not is_forced_since and (is_cache or _has_leader(directory, topic))

    def _load(self, now: Now) -> None:
        stored = stored_settings(self.control.image)
        if reasons := "; ".join(unapplied_protections(stored, self.settings.revealed())):
            self.give_up(reasons)
            return
        self.stage = Stage.LOADING
        self.ends.begin(now)
        if self._postponed is not None:
            self._postponed.begin((partition.log for partition in self.partitions), now)
            self._postponed = None
        if self.member is None:
            self.epochs.begin(now)
        self.coordinators.load(self._pool, now)

    def _serve(self, now: Now) -> None:
        self.stage = Stage.SERVING
        self.coordinators.open(now)
        controller_names = self.settings.membership.controller_names
        client_listener_index = next(
            (
                index
                for index, listener in enumerate(self.settings.listeners)
                if listener.name not in controller_names
            ),
            0,
        )
        host, port = self.settings.listeners[client_listener_index].host, self.ports[client_listener_index]
        others = {"listeners": self._addresses()} if len(self.ports) > 1 else {}
        self.out.note("info", SERVING, host=host, port=port, partitions=len(self.partitions), **others)
        image = self.control.image
        if image.is_cordoned(image.node_id):
            self.out.note("warning", "the data directory is cordoned", setting=CORDONED)
        if unused := unused_protections(image, self.settings):
            self.out.note("warning", "security is off", why=unused)

    def _addresses(self) -> str:
        """Return the bound listeners in the format of the setting `listeners`."""
        hosts = [
            f"[{listener.host}]" if ":" in listener.host else listener.host
            for listener in self.settings.listeners
        ]
        named = zip(self.settings.listeners, hosts, self.ports, strict=True)
        return ",".join(f"{listener.name}://{host}:{port}" for listener, host, port in named)

    def _listen(self) -> None:
        native = native_listeners(self.settings.given)
        for listener in self.settings.listeners:
            token = self.out.token(self)
            self.out.effects.append(
                Listen(listener.host, listener.port, token, listener.name, listener.name in native)
            )

    def completed(self, event: object, now: Now) -> None:
        """Take the failure of a Listen."""
        del now
        assert isinstance(event, Failed)
        self.failed(event)


def _has_leader(directory: File, topic: TopicImage) -> bool:
    """Whether some broker leads the partition of a log."""
    index = directory.rpartition("-")[2]
    partitions = topic.partitions
    return index.isdecimal() and int(index) < len(partitions) and partitions[int(index)].leader != NO_LEADER
