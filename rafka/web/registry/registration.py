"""Decides whether a schema is known, compatible, or a subject's next version."""

import attrs

from rafka.core.config.setting import INT32_MAX
from rafka.core.record.builder import Record
from rafka.schemas import operations
from rafka.schemas.content import SchemaContent, SchemaReference, resolve
from rafka.schemas.errors import RegistryCode, RegistryError
from rafka.schemas.source import AVRO, SchemaSource
from rafka.schemas.worker import cached_in_worker, in_worker
from rafka.web.registry.changes import check_writable
from rafka.web.registry.image import RegistryImage
from rafka.web.registry.records import SubjectVersion


async def source_of(image: RegistryImage, content: SchemaContent) -> SchemaSource:
    """Return a schema with the text of all that it references."""

    async def fetch(reference: SchemaReference) -> SchemaContent:
        return _target(image, reference, deleted=True).content

    return await resolve(content, fetch)


@attrs.frozen
class SchemaCandidate:
    """A valid schema that a request offers for a subject. given: its text in the request."""

    image: RegistryImage
    subject: str
    given: str
    content: SchemaContent
    source: SchemaSource
    fingerprint: bytes

    @classmethod
    async def of(
        cls, image: RegistryImage, subject: str, content: SchemaContent, *, normalize: bool
    ) -> "SchemaCandidate":
        """Parse a schema, and give references to the latest version its number. Raises RegistryError."""
        if not (given := content.text.removeprefix("\ufeff")).strip():
            raise RegistryError(RegistryCode.INVALID_SCHEMA, "The field schema is missing or empty.")
        normalize = normalize or bool(image.config(subject).get("normalize"))
        pinned = [
            one._replace(version=_target(image, one, deleted=one.version > 0).version)
            for one in content.references
        ]
        content = attrs.evolve(content, text=given, references=tuple(pinned))
        source = await source_of(image, content)
        text, fingerprint = await cached_in_worker(operations.prepare, source, normalize)
        return cls(image, subject, given, attrs.evolve(content, text=text), source, fingerprint)

    async def find(self, *, deleted: bool = False) -> SubjectVersion | None:
        """Return the subject's version with this schema, however it is spelled. An omitted contract matches any."""
        alike = [
            one
            for one in reversed(self.image.versions(self.subject, deleted=deleted))
            if one.content.kind == self.content.kind
            and set(one.content.references) == set(self.content.references)
            and self.content.contract.items() <= one.content.contract.items()
        ]
        for one in alike:
            if one.content.text in (self.given, self.content.text):
                return one
        for one in alike:
            source = attrs.evolve(self.source, text=one.content.text)
            try:
                if (await cached_in_worker(operations.prepare, source, False))[1] == self.fingerprint:
                    return one
            except RegistryError as error:
                if error.code != RegistryCode.INVALID_SCHEMA:  # another registry may have accepted it
                    raise
        return None

    async def check_as_new(self) -> None:
        """Raise RegistryError for the faults that only a stored or imported schema may have."""
        if self.source.kind == AVRO and self.image.config(self.subject).get("validateNewSchemas", True):
            await in_worker(operations.check_defaults, self.source)

    async def problems(self, versions: list[SubjectVersion]) -> list[str]:
        """Return the reasons that the subject's compatibility level refuses this schema after these versions."""
        config = self.image.config(self.subject)
        level, is_lenient = str(config["compatibilityLevel"]), config.get("compatibilityPolicy") == "LENIENT"
        if group := config.get("compatibilityGroup"):
            own = self._with_inherited_contract().metadata_property(group)
            versions = [one for one in versions if one.content.metadata_property(group) == own]
        for one in reversed(versions if level.endswith("_TRANSITIVE") else versions[-1:]):
            old, found = await source_of(self.image, one.content), []
            for direction, reader, writer, about in (
                ("BACKWARD", self.source, old, f"The new schema cannot read version {one.version}"),
                ("FORWARD", old, self.source, f"Version {one.version} cannot read the new schema"),
            ):
                if level.startswith((direction, "FULL")):
                    reasons = await cached_in_worker(operations.problems, reader, writer, is_lenient)
                    found += [f"{about}: {reason}." for reason in reasons]
            if found:
                return found
        return []

    async def register(
        self, schema_id: int | None, version: int | None
    ) -> tuple[list[Record], SubjectVersion]:
        """Decide a registration. Only an import names an id. Raises RegistryError."""
        image, subject = self.image, self.subject
        known = await self.find()
        if known and schema_id in (None, known.schema_id) and version in (None, known.version):
            return [], known
        check_writable(image, subject)
        if (image.mode(subject) == "IMPORT") == (schema_id is None):
            why = f"Subject '{subject}' is in {image.mode(subject)} mode. A schema brings its id only in IMPORT mode."
            raise RegistryError(RegistryCode.NOT_PERMITTED, why)
        following = max(image.subjects.get(subject, ()), default=0) + 1
        if schema_id is None:
            new = await self._next_version(following, version)
        else:
            new = self._imported(schema_id, version or following)
        if max(new.schema_id, new.version) > INT32_MAX:
            raise RegistryError(RegistryCode.NOT_PERMITTED, f"Ids and versions end at {INT32_MAX}.")
        return [new.record()], new

    async def _next_version(self, following: int, wanted: int | None) -> SubjectVersion:
        image, subject = self.image, self.subject
        if wanted not in (None, following):
            raise RegistryError(
                RegistryCode.INVALID_SCHEMA, f"The next version is {following}, not {wanted}."
            )
        for reference in self.content.references:
            _target(image, reference, deleted=False)
        await self.check_as_new()
        if problems := await self.problems(image.versions(subject)):
            raise RegistryError(
                RegistryCode.INCOMPATIBLE,
                f"Schema being registered is incompatible with an earlier schema for subject '{subject}', whose "
                f"compatibility is {image.config(subject)['compatibilityLevel']}. {' '.join(problems)}",
            )
        content = self._with_inherited_contract()
        return SubjectVersion(subject, following, image.id_of(content) or image.max_id + 1, content)

    def _imported(self, schema_id: int, version: int) -> SubjectVersion:
        if any(one.content != self.content for one in self.image.uses(schema_id)):
            raise RegistryError(RegistryCode.NOT_PERMITTED, f"The id {schema_id} belongs to another schema.")
        taken = self.image.subjects.get(self.subject, {}).get(version)
        if taken is not None and taken.schema_id != schema_id:
            raise RegistryError(
                RegistryCode.NOT_PERMITTED, f"Version {version} has the id {taken.schema_id}."
            )
        return SubjectVersion(self.subject, version, schema_id, self.content)

    def _with_inherited_contract(self) -> SchemaContent:
        versions = self.image.versions(self.subject)
        inherited = versions[-1].content.contract if versions else {}
        return attrs.evolve(self.content, contract=inherited | self.content.contract)


def _target(image: RegistryImage, reference: SchemaReference, *, deleted: bool) -> SubjectVersion:
    try:
        return image.version(reference.subject, reference.version, deleted=deleted)
    except RegistryError as error:
        raise RegistryError(
            RegistryCode.INVALID_SCHEMA, f"Invalid reference {reference.name}: {error}"
        ) from error
