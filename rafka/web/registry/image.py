"""A registry's state. It changes only by applying the records of its topic."""

from collections.abc import Iterator
from typing import Any

import attrs

from rafka.core.record.builder import Record
from rafka.formats.http_error import HttpError
from rafka.formats.json_fields import JsonObject, json_object, optional, required
from rafka.formats.strict_json import load_json
from rafka.schemas.content import SchemaContent
from rafka.schemas.errors import RegistryCode, RegistryError
from rafka.web.registry.records import SubjectVersion

LATEST = -1
CONTEXT_PREFIX = ":."
"""The start of a subject in one of Confluent's contexts, each of which has ids of its own."""


@attrs.define
class RegistryImage:
    """end: the offset of the next record. In `configs` and `modes`, None stands for the whole registry."""

    end: int = 0
    max_id: int = 0
    subjects: dict[str, dict[int, SubjectVersion]] = attrs.Factory(dict)
    configs: dict[str | None, JsonObject] = attrs.Factory(dict)
    modes: dict[str | None, str] = attrs.Factory(dict)
    _by_identity: dict[int | str, dict[tuple[str, int], SubjectVersion]] = attrs.Factory(dict)
    """The versions of each id and of each guid."""

    def apply(self, record: Record) -> str | None:
        """Apply a record, or return the reason that it is skipped."""
        try:
            key = json_object(load_json(record.key or b""), "The key")
            value = json_object(load_json(record.value), "The value") if record.value else None
            subject = optional(key, "subject", str)
            if subject is not None and subject.startswith(CONTEXT_PREFIX):
                return "Contexts are not supported."
            self._apply(key, subject, value)
        except (ValueError, HttpError) as error:
            return str(error)
        return None

    def versions(self, subject: str, *, deleted: bool = False) -> list[SubjectVersion]:
        """Return a subject's versions, oldest first. deleted: include the soft-deleted."""
        return [
            one for _, one in sorted(self.subjects.get(subject, {}).items()) if deleted or not one.is_deleted
        ]

    def existing_versions(self, subject: str, *, deleted: bool = False) -> list[SubjectVersion]:
        """Return `versions`, or raise RegistryError if there are none."""
        if found := self.versions(subject, deleted=deleted):
            return found
        raise RegistryError(RegistryCode.SUBJECT_NOT_FOUND, f"Subject '{subject}' not found.")

    def version(self, subject: str, number: int, *, deleted: bool = False) -> SubjectVersion:
        """Return a version, or the LATEST. Raises RegistryError."""
        for one in reversed(self.existing_versions(subject, deleted=deleted)):
            if number in (LATEST, one.version):
                return one
        raise RegistryError(RegistryCode.VERSION_NOT_FOUND, f"Version {number} not found.")

    def uses(self, identity: int | str) -> list[SubjectVersion]:
        """Return the versions with an id or guid, including the soft-deleted."""
        return list(self._by_identity.get(identity, {}).values())

    def id_of(self, content: SchemaContent) -> int | None:
        return next((one.schema_id for one in self.uses(content.guid) if one.content == content), None)

    def referrers(self, subject: str, version: int | None, *, deleted: bool) -> Iterator[SubjectVersion]:
        """Yield the versions that reference one version of a subject, or (None) any."""
        for versions in self.subjects.values():
            for one in versions.values():
                targets = (to.version for to in one.content.references if to.subject == subject)
                if (deleted or not one.is_deleted) and any(version in (None, to) for to in targets):
                    yield one

    def config(self, subject: str | None) -> JsonObject:
        """Return the settings in force."""
        return {
            "compatibilityLevel": "BACKWARD",
            **self.configs.get(None, {}),
            **self.configs.get(subject, {}),
        }

    def mode(self, subject: str | None) -> str:
        """Return the mode in force."""
        general = self.modes.get(None, "READWRITE")
        return general if general == "READONLY_OVERRIDE" else self.modes.get(subject, general)

    def _apply(self, key: JsonObject, subject: str | None, value: Any) -> None:
        match key.get("keytype"), value:
            case "SCHEMA", None:
                self._remove(subject or "", required(key, "version", int))
            case "SCHEMA", _:
                self._put(SubjectVersion.from_json(value))
            case "CONFIG", None:
                self.configs.pop(subject, None)
            case "CONFIG", _:
                self.configs[subject] = {
                    name: one for name, one in value.items() if name != "subject" and one is not None
                }
            case "MODE", None:
                self.modes.pop(subject, None)
            case "MODE", _:
                self.modes[subject] = required(value, "mode", str)
            case "DELETE_SUBJECT", dict():
                for one in self.versions(subject or ""):
                    if one.version <= required(value, "version", int):
                        self._put(attrs.evolve(one, is_deleted=True))
            case "CLEAR_SUBJECT", dict():
                for name in list(self.subjects) if subject is None else [subject]:
                    for one in self.versions(name, deleted=True):
                        if one.is_deleted:
                            self._remove(name, one.version)
            case "NOOP", dict():
                self.max_id = max(self.max_id, optional(value, "maxId", int) or 0)
            case _:
                pass

    def _put(self, one: SubjectVersion) -> None:
        identities = one.schema_id, one.content.guid
        self._remove(one.subject, one.version)
        self.subjects.setdefault(one.subject, {})[one.version] = one
        for identity in identities:
            self._by_identity.setdefault(identity, {})[one.subject, one.version] = one
        self.max_id = max(self.max_id, one.schema_id)

    def _remove(self, subject: str, version: int) -> None:
        if (old := self.subjects.get(subject, {}).pop(version, None)) is None:
            return
        if not self.subjects[subject]:
            del self.subjects[subject]
        for identity in (old.schema_id, old.content.guid):
            del self._by_identity[identity][subject, version]
            if not self._by_identity[identity]:
                del self._by_identity[identity]
