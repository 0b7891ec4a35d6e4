"""The manifests by which the sink `s3` writes exactly once. Each partition has one: a small JSON object.

Files are uploaded under hidden ("staged") names. A conditional write of the manifest then commits them together
with the next offset, and only after that are they copied to their real names. So a reader that lists the folder
sees every record once, without knowing about manifests.

A worker that takes over a partition raises the manifest's epoch, which makes its predecessor's next commit fail,
and completes the copies of the last commit.
"""

import json
from collections.abc import Iterable
from contextlib import suppress
from typing import Any
from uuid import uuid4

from obstore.exceptions import AlreadyExistsError, BaseError, PreconditionError
from obstore.store import S3Store

from rafka.client.offsets import TopicPartition
from rafka.connect import FatalError, RetriableError, SinkOffset

FOLDER = "_rafka"
"""Spark, Hive, Trino and Arrow skip names that begin with an underscore."""


class PartitionManifest:
    """The manifest of one partition. The methods raise the storage library's errors, and RetriableError."""

    def __init__(self, store: S3Store, pipeline: str, place: TopicPartition) -> None:
        self._store = store
        self._folder = f"{FOLDER}/{pipeline}/{place.topic}+{place.partition}"
        self._path = f"{self._folder}/manifest"
        self._tag: str | None = None
        """The ETag of the manifest as this worker last read or wrote it; None if it does not exist."""
        self._epoch = self._generation = 0
        self.offset: SinkOffset | None = None
        """The committed offset; None before the first commit."""

    def generation_of(self, offset: SinkOffset, first_offset: int | None = None) -> int:
        """Return the generation of the files that are committed with an offset. File names include it.

        A new generation begins with another topic id, and when the sink writes the same offsets again because a
        restore or a failover has truncated the log. New files would otherwise replace old ones. `first_offset` is
        the offset at which the files begin.
        """
        if self.offset is None:
            return self._generation
        is_other_topic = self.offset.topic_tag not in (0, offset.topic_tag)
        has_gone_back = first_offset is not None and first_offset < self.offset.next
        return self._generation + 1 if is_other_topic or has_gone_back else self._generation

    def take_over(self) -> None:
        """Fence the worker before, publish what it has committed, and delete what it has not."""
        files: dict[str, str] = {}
        with suppress(FileNotFoundError):
            response = self._store.get(self._path)
            self._tag = response.meta["e_tag"]
            try:
                content = json.loads(bytes(response.bytes()))
                self._epoch = content["epoch"]
                files = content["files"]
                self._generation = content.get("generation", 0)
                if content["next_offset"] is not None:
                    offset = SinkOffset(content["next_offset"], content.get("topic_tag", 0))
                    self.offset = offset.with_history(*content.get("history", (0, 0)))
            except (ValueError, LookupError, TypeError):
                raise FatalError(f"{self._path} in the bucket is not a manifest: restore it") from None
        self._epoch += 1
        self._replace(self.offset, files, self._generation)
        for staged, name in files.items():
            self._publish(staged, name)
        for listed in self._store.list(f"{self._folder}/staged").collect():
            epoch = listed["path"].rpartition("/")[2].partition("-")[0]
            if epoch.isdecimal() and int(epoch) < self._epoch:
                self._delete(listed["path"])

    def check_unchanged(self) -> None:
        """Raise RetriableError if the manifest is not the one that this worker has written."""
        with suppress(FileNotFoundError):
            if self._store.get(self._path).meta["e_tag"] == self._tag:
                return
        raise RetriableError(f"{self._path} was restored, deleted or written by another worker")

    def commit(
        self, contents: Iterable[tuple[str, bytes]], offset: SinkOffset, first_offset: int | None = None
    ) -> None:
        """Store files under their names, all or none."""
        files = {}
        for name, data in contents:
            staged = f"{self._folder}/staged/{self._epoch}-{uuid4().hex}"
            self._store.put(staged, data, use_multipart=False)
            files[staged] = name
        self._replace(offset, files, self.generation_of(offset, first_offset))
        for staged, name in files.items():
            self._publish(staged, name)

    def _publish(self, staged: str, name: str) -> None:
        """Move a committed file to its name, unless that has been done."""
        try:
            self._store.copy(staged, name)
        except (BaseError, FileNotFoundError):  # stores differ in their answer to a missing source
            if self._exists(staged):
                raise
        else:
            # S3 can report a failed copy in the body of a response with the status 200, which the library accepts.
            if not self._exists(name):
                raise RetriableError(f"the store has not copied {staged} to {name}")
        self._delete(staged)

    def _exists(self, path: str) -> bool:
        try:
            self._store.get(path)  # the answer to a HEAD would not say why a token is refused
        except FileNotFoundError:
            return False
        return True

    def _delete(self, path: str) -> None:
        with suppress(FileNotFoundError):
            self._store.delete(path)

    def _replace(self, offset: SinkOffset | None, files: dict[str, str], generation: int) -> None:
        """Write the manifest, on the condition that nobody else has since this worker last read or wrote it."""
        next_offset, topic_tag = offset or (None, 0)
        history = offset.history if offset else (0, 0)
        fields = {
            "next_offset": next_offset,
            "topic_tag": topic_tag,
            "history": history,
            "generation": generation,
        }
        content = json.dumps({"epoch": self._epoch, **fields, "files": files}).encode()
        mode: Any = "create" if self._tag is None else {"e_tag": self._tag}
        try:
            self._tag = self._store.put(self._path, content, mode=mode)["e_tag"]
        except (AlreadyExistsError, PreconditionError) as error:
            raise RetriableError(f"another worker has written {self._path}") from error
        self.offset = offset
        self._generation = generation


def check_conditions(store: S3Store, pipeline: str) -> None:
    """Raise FatalError if a store takes a write whose condition is false, as some silently do."""
    path = f"{FOLDER}/{pipeline}/probe"
    store.put(path, b"probe")
    modes: tuple[Any, ...] = ("create", {"e_tag": '"0"'})
    for mode in modes:
        with suppress(AlreadyExistsError, PreconditionError):
            store.put(path, b"probe", mode=mode)
            raise FatalError(
                "the store ignores If-Match or If-None-Match, which exactly once needs: upgrade it"
            )
