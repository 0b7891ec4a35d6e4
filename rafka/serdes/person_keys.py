"""Crypto-shredding: each person has an encryption key, and deleting it makes all copies of their fields unreadable.

The keys are stored in a compacted topic, encrypted with a master key. The formats are:

    an encrypted field      "enc1:" and, in base64: the key's id (12 bytes), a nonce (12), AES-256-GCM of the content
    a record of the topic   key: the id, in hexadecimal; value: a nonce, and AES-256-GCM of the key and the person
    a marker                the same, with one more byte after the id, and with a key that is never used

A key's id is random, so a tombstone names nobody. It also means that two writers that see a new person at the same
time do not overwrite each other: that person then has several keys.

A missing key may have been deleted ("forgotten"), but the reader may also have the wrong topic, or a mirror's copy
that lags. Tombstones cannot tell these cases apart, because compaction removes them. So each key is followed by a
marker, which is never deleted: a key is forgotten if the topic has its marker, but not the key. An id begins with
_MARKED_PREFIX to show that its key has a marker. A missing key with any other id counts as forgotten.
"""

import os
import re
import threading
import time
from binascii import a2b_base64, b2a_base64
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any, Final, Self, Unpack

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from rafka.client.blocking import Admin, Consumer, Producer
from rafka.client.capabilities import ask_is_rafka
from rafka.client.erasure import erase_keys, is_known_to_leaders
from rafka.client.errors import BrokerError, ClientError, NotThere, TimedOut
from rafka.client.offsets import TopicPartition
from rafka.client.script import Sleep, Steps, persist
from rafka.client.settings import ClientOptions
from rafka.core.config.security.encryption import KEY_BYTES
from rafka.core.errors import ErrorCode
from rafka.io.encryption_keys import read_key_file
from rafka.serdes.errors import KeysUnavailable, PersonKeysError, Unreadable

if TYPE_CHECKING:
    from rafka.client.network.network_client import NetworkClient
    from rafka.serdes.serde import Serde

KEYS_TOPIC: Final = "rafka-person-keys"
PREFIX: Final = "enc1:"
FRESH_S: Final = 1.0
"""A key is used only if the topic was read to its end within this time."""
STALE_S: Final = 600.0
"""After a pause of this length the topic is read from the start, because tombstones may have been compacted away."""
PATIENCE_S: Final = 60.0
"""How long a read of the topic may get no records before it fails."""
_ERASURE_POLL_MS: Final = 50
_ID_BYTES: Final = 12
_NONCE_BYTES: Final = 12
_MARKED_PREFIX: Final = b"\x9d\x4b\xe2\x01"
_MARKER_SUFFIX: Final = b"\0"
_MARKER_PERSON: Final = b"\0marker"
_CONFIGS: Final = {"cleanup.policy": "compact", "segment.ms": "3600000", "max.compaction.lag.ms": "3600000"}


def is_key_id(text: str) -> bool:
    """Return whether a text has the form of a key's id, as the topic's record keys have it."""
    return re.fullmatch("[0-9a-f]{24}", text) is not None


class _KeysTopic:
    """The clients that read and write the first partition of the keys topic. Its methods raise ClientError."""

    def __init__(self, bootstrap: str | Sequence[str], name: str, options: Any) -> None:
        self._bootstrap = bootstrap
        self._options = options
        self.place = TopicPartition(name, 0)
        self._clients = ExitStack()
        self.admin = self._clients.enter_context(Admin(bootstrap, **options))
        self._consumer: Consumer | None = None
        self._producer: Producer | None = None
        self._topic_id: object = None

    def prepare(self) -> Producer:
        """Create the topic if it is missing. Raises PersonKeysError if it would not keep keys."""
        if self._producer is None:
            name = self.place.topic
            try:
                self.admin.describe_topic(name)
            except NotThere:
                self._create()
            if self.admin.describe_configs(name)["cleanup.policy"].value != "compact":
                raise PersonKeysError(
                    f"retention would delete the keys in {name}: set cleanup.policy=compact"
                )
            producer = Producer(self._bootstrap, allow_auto_create_topics=False, linger_ms=0, **self._options)
            self._producer = self._clients.enter_context(producer)
        return self._producer

    def _create(self) -> None:
        try:
            self.admin.create_topic(self.place.topic, 1, configs=_CONFIGS)
        except BrokerError as error:
            if error.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                raise

    def news(self) -> Iterator[tuple[bytes, bytes | None]]:
        """Yield the records that have come since the last call."""
        topic_id = self.admin.describe_topic(self.place.topic).topic_id
        if self._consumer is None:
            # Keys are never written in transactions, and a stranger's open one must not hide an erasure.
            consumer = Consumer(
                self._bootstrap, auto_offset_reset="none", isolation_level="read_uncommitted", **self._options
            )
            self._consumer, self._topic_id = self._clients.enter_context(consumer), topic_id
            consumer.assign([self.place])
            consumer.seek_to_beginning()
        elif topic_id != self._topic_id:
            raise ClientError(f"the topic {self.place.topic} was made anew")
        end = self._consumer.end_offsets([self.place])[self.place]
        deadline = time.monotonic() + PATIENCE_S
        while self._consumer.position(self.place) < end:
            if records := self._consumer.poll(FRESH_S):
                deadline = time.monotonic() + PATIENCE_S
            elif time.monotonic() > deadline:
                raise TimedOut(f"the topic {self.place.topic} gives no records")
            yield from ((record.key or b"", record.value) for record in records)

    def erase(self, names: list[bytes]) -> None:
        """Erase the present records of some record keys, and return once a new record would be left alone."""
        topic = self.place.topic

        def script(cluster: "NetworkClient") -> Steps[None]:
            if not (yield from persist(ask_is_rafka)):
                return  # Apache Kafka leaves them to compaction
            accepted = yield from persist(partial(erase_keys, cluster.topology, topic, names))
            while not (
                yield from persist(partial(is_known_to_leaders, cluster.topology, topic, accepted.count))
            ):
                yield Sleep(ms=_ERASURE_POLL_MS)

        self.admin.perform(script, f"erasing keys from {topic}")

    def close(self) -> None:
        with suppress(ClientError):  # every write has been waited for
            self._clients.close()


class PersonKeys:
    """Encrypts and decrypts with per-person keys that are stored in a topic. It is thread-safe and connects lazily.

    `master_keys` is a file written by `rafka key create`, or a mapping of names to keys. The last master key
    encrypts new person keys. `options` are passed to the Kafka clients.

    Its methods raise KeysUnavailable if the cluster does not answer or refuses, and PersonKeysError if the topic or
    the master keys are wrong.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        master_keys: str | Path | Mapping[str, bytes],
        *,
        topic: str = KEYS_TOPIC,
        **options: Unpack[ClientOptions],
    ) -> None:
        if not isinstance(master_keys, Mapping):
            master_keys = read_key_file(str(master_keys), "master_keys")
        if not master_keys:
            raise PersonKeysError("there is no master key: make one with `rafka key create`")
        self.topic = topic
        self._masters = [AESGCM(master_key) for master_key in reversed(list(master_keys.values()))]
        self._connect: Callable[[], _KeysTopic] | None = lambda: _KeysTopic(bootstrap, topic, options)
        """None for the keys of `in_memory`, which have no topic."""
        self._log: _KeysTopic | None = None
        self._random: Callable[[int], bytes] = os.urandom
        self._lock = threading.RLock()
        self._keys: dict[bytes, bytes] = {}
        """For each key id, the key's bytes followed by the person's name."""
        self._ids: dict[str, bytes] = {}
        """For each person, the id of the key that encrypts new fields."""
        self._forgotten: set[bytes] = set()
        """The ids of the keys that are known to be deleted."""
        self._marked: set[bytes] = set()
        """The ids of the keys whose markers the topic has."""
        self._read_at = -STALE_S
        """When the last complete read of the topic began. The initial value counts as stale."""

    @classmethod
    def in_memory(cls, seed: int = 0) -> Self:
        """Return keys for a test: they are stored nowhere, and follow from the seed."""
        keys = cls((), {"test": bytes(KEY_BYTES)})
        keys._connect, keys._random = None, Random(seed).randbytes  # noqa: S311 – a simulation must repeat
        return keys

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Disconnect, and drop the keys that were read. A later use reads them again."""
        with self._lock:
            if self._log is not None:
                self._log.close()
                self._log = None
                self._keys, self._ids = {}, {}
                self._forgotten, self._marked = set(), set()
                self._read_at = -STALE_S

    def encrypt(self, person: str, content: bytes) -> str:
        """Return the text of an encrypted field. A person's first call stores a new key."""
        with self._lock:
            if person not in self._ids or time.monotonic() > self._read_at + FRESH_S:
                self.add([person])
            key_id = self._ids[person]
            key, nonce = self._keys[key_id][:KEY_BYTES], self._random(_NONCE_BYTES)
        sealed = key_id + nonce + AESGCM(key).encrypt(nonce, content, None)
        return PREFIX + b2a_base64(sealed, newline=False).decode()

    def decrypt(self, text: object) -> bytes | None:
        """Return the content of an encrypted field; None if its key is forgotten. Raises Unreadable.

        Raises KeysUnavailable if the topic has never had the field's key.
        """
        if not (isinstance(text, str) and text.startswith(PREFIX)):
            raise Unreadable("it is not encrypted")
        with suppress(ValueError, InvalidTag):
            sealed = a2b_base64(text[len(PREFIX) :], strict_mode=True)
            key_id, nonce = sealed[:_ID_BYTES], sealed[_ID_BYTES : _ID_BYTES + _NONCE_BYTES]
            if len(nonce) == _NONCE_BYTES:
                key = self._key(key_id)
                return key and AESGCM(key).decrypt(nonce, sealed[_ID_BYTES + _NONCE_BYTES :], None)
        raise Unreadable("it was changed after its encryption")

    def add(self, persons: Iterable[str | int]) -> None:
        """Store a key for each of these persons who has none, all in one write."""
        with self._lock:
            if time.monotonic() > self._read_at + FRESH_S:
                self._read(may_create=True)
            new = {
                self._new_id(): self._random(KEY_BYTES) + person.encode(errors="surrogatepass")
                for person in dict.fromkeys(map(str, persons))
                if person not in self._ids
            }
            # The markers come last, so that a reader of a part of the topic never has a marker before its key.
            self._write(
                {key_id: self._wrapped(key_id, entry) for key_id, entry in new.items()} | self._markers(new)
            )
            self._marked.update(new)
            for key_id, entry in new.items():
                self._keep(key_id, entry)

    def forget(self, person: str | int) -> list[str]:
        """Delete a person's keys, and return their record keys in the topic, which are none for an unknown person.

        Running readers stop decrypting within a second. Rafka's brokers also erase the keys, so that no restore
        brings them back, which needs Delete on the topic.
        """
        name = str(person).encode(errors="surrogatepass")
        with self._lock:
            self._read()
            key_ids = [key_id for key_id, entry in self._keys.items() if entry[KEY_BYTES:] == name]
            self._delete(key_ids)
        return [key_id.hex() for key_id in key_ids]

    def forget_ids(self, key_ids: Iterable[str]) -> list[str]:
        """Delete keys by their record keys, so that they count as forgotten even if the topic has never had them.

        Return the ids of which the topic had no trace. Raises ValueError for a text that is no key's id.
        """
        texts = list(key_ids)
        if not all(map(is_key_id, texts)):
            raise ValueError(f"a key's id has {2 * _ID_BYTES} hexadecimal digits")
        with self._lock:
            self._read()
            known = {*self._keys, *self._marked, *self._forgotten}
            self._delete([bytes.fromhex(text) for text in texts])
        return [text for text in texts if bytes.fromhex(text) not in known]

    def stored_ids(self, persons: Iterable[str]) -> dict[str, list[str]]:
        """Return the ids of each person's keys that are in the topic, where a forgotten key stays until compaction."""
        ids: dict[str, list[str]] = {person: [] for person in persons}
        with self._lock:
            self.close()  # The next read starts at the beginning of the topic.
            with self._connected() as log:
                for name, data in log.news():
                    if data is not None and len(key_id := self._id_in(name)) == _ID_BYTES:
                        person = self._unwrapped(key_id, data)[KEY_BYTES:].decode(errors="surrogatepass")
                        ids.get(person, []).append(key_id.hex())
            self.close()
        return ids

    def serde(
        self,
        person: str,
        fields: Iterable[str],
        record: type | None = None,
        *,
        form: "Serde[Any] | str" = "json",
    ) -> "Serde[Any]":
        """Return a serde that encrypts `fields` with the key of the person whose id is in the field `person`.

        Values are read as the class `record`, or by default as plain values. `form` is the format in which the
        value, with its encrypted fields, is stored.
        """
        from rafka.serdes.person_fields import encrypting_serde

        return encrypting_serde(
            self, person, [fields] if isinstance(fields, str) else list(fields), record, form
        )

    def _key(self, key_id: bytes) -> bytes | None:
        """Return the key with this id, or None if it was deleted. The topic is read first if the cache may be
        stale. Raises KeysUnavailable if the topic has never had the key.
        """
        with self._lock:
            is_new = key_id not in self._keys and key_id not in self._forgotten
            if is_new or time.monotonic() > self._read_at + FRESH_S:
                self._read()
            entry = self._keys.get(key_id)
            if entry is not None:
                return entry[:KEY_BYTES]
            if self._lacks_marker(key_id) and key_id not in self._forgotten:
                raise KeysUnavailable(
                    f"the topic {self.topic} has never had the key {key_id.hex()}: name the topic that the writer "
                    "used, or wait until a mirror has copied it. If the key is lost, run "
                    f"`rafka key forget --id {key_id.hex()}`"
                )
            self._forgotten.add(key_id)
            return None

    def _new_id(self) -> bytes:
        while True:
            key_id = _MARKED_PREFIX + self._random(_ID_BYTES - len(_MARKED_PREFIX))
            if key_id not in self._marked:
                return key_id

    def _lacks_marker(self, key_id: bytes) -> bool:
        """Return whether a key should have a marker, and the topic has none."""
        return key_id.startswith(_MARKED_PREFIX) and key_id not in self._marked

    def _markers(self, key_ids: Iterable[bytes]) -> dict[bytes, bytes]:
        """Return the records of those markers of some keys that the topic lacks."""
        names = (key_id + _MARKER_SUFFIX for key_id in key_ids if self._lacks_marker(key_id))
        return {name: self._wrapped(name, self._random(KEY_BYTES) + _MARKER_PERSON) for name in names}

    def _delete(self, key_ids: list[bytes]) -> None:
        # A marker is missing if its writer crashed right after it had stored the key.
        self._write(self._markers(key_ids) | dict.fromkeys(key_ids))
        self._marked.update(key_ids)
        for key_id in key_ids:
            self._drop(key_id)
        if not key_ids or self._connect is None:
            return
        names = [key_id.hex() for key_id in key_ids]
        try:
            with self._connected() as log:
                log.erase([name.encode() for name in names])
            # The erasure has removed the tombstones too. A running program that has not read them yet would keep the
            # keys in its memory.
            self._write(dict.fromkeys(key_ids))
        except KeysUnavailable as error:
            options = " ".join(f"--id {name}" for name in names)
            raise KeysUnavailable(
                f"{error}. The keys are forgotten, but a restore could bring them back until "
                f"`rafka key forget {options}` succeeds"
            ) from error

    def _keep(self, key_id: bytes, entry: bytes) -> None:
        self._keys[key_id] = entry
        self._ids.setdefault(entry[KEY_BYTES:].decode(errors="surrogatepass"), key_id)

    def _drop(self, key_id: bytes) -> None:
        self._forgotten.add(key_id)
        if entry := self._keys.pop(key_id, None):
            self._ids.pop(entry[KEY_BYTES:].decode(errors="surrogatepass"), None)

    def _wrapped(self, key_id: bytes, entry: bytes) -> bytes:
        """Encrypt a key and its person's name with the newest master key, as the value of a record."""
        nonce = self._random(_NONCE_BYTES)
        return nonce + self._masters[0].encrypt(nonce, entry, key_id)

    def _unwrapped(self, key_id: bytes, data: bytes) -> bytes:
        for master in self._masters:
            with suppress(InvalidTag, ValueError):
                return master.decrypt(data[:_NONCE_BYTES], data[_NONCE_BYTES:], key_id)
        raise PersonKeysError(f"none of the master keys opens the key {key_id.hex()} in {self.topic}")

    def _read(self, *, may_create: bool = False) -> None:
        """Apply the topic's new records to the cached keys. With `may_create`, a missing topic is created."""
        began = time.monotonic()
        if began > self._read_at + STALE_S:
            self.close()
        if self._connect is not None:
            with self._connected() as log:
                if may_create:
                    log.prepare()
                for name, data in log.news():
                    key_id = self._id_in(name)
                    if data is None:
                        self._drop(key_id)
                    elif len(key_id) > _ID_BYTES:
                        self._marked.add(key_id[:_ID_BYTES])
                    else:
                        self._keep(key_id, self._unwrapped(key_id, data))
        self._read_at = began

    def _id_in(self, name: bytes) -> bytes:
        try:
            return bytes.fromhex(name.decode())
        except ValueError:
            raise PersonKeysError(f"the topic {self.topic} has records that are no keys") from None

    def _write(self, records: Mapping[bytes, bytes | None]) -> None:
        if records and self._connect is not None:
            with self._connected() as log:
                names = [key_id.hex() for key_id in records]
                log.prepare().send_batch(self.topic, records.values(), keys=names, partition=0)

    @contextmanager
    def _connected(self) -> Iterator[_KeysTopic]:
        """Yield the connected topic. A failure drops the cached keys, which may no longer match those in the topic."""
        assert self._connect is not None
        try:
            self._log = self._log or self._connect()
            yield self._log
        except BaseException as error:
            self.close()
            if isinstance(error, ClientError):
                raise KeysUnavailable(f"the keys in {self.topic} cannot be used: {error}") from error
            raise
