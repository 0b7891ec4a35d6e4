"""Copies schemas with their ids and versions between two registries, by the IMPORT mode of Confluent's API."""

from collections.abc import Iterable
from typing import Any, TypeAlias
from urllib.parse import quote

import httpx2

from rafka.connect import FatalError, RetriableError
from rafka.connect.connectors.mirror.settings import MirroredRegistry, MirroredSchemas
from rafka.core.record.schema_id import schema_id_of

PAGE = 1000
IDS_AHEAD = 10_000
"""A record whose first bytes give a number further above the highest id only looks as if it had a schema."""
CONTENT = ("schema", "schemaType", "references", "metadata", "ruleSet", "id", "version")
_Versions: TypeAlias = dict[tuple[str, int], dict[str, Any]]


def _segment(subject: str) -> str:
    return quote(subject, safe="").replace(".", "%2E")


class _Registry:
    def __init__(self, settings: MirroredRegistry) -> None:
        self._url = settings.url.rstrip("/")
        headers = {"content-type": "application/vnd.schemaregistry.v1+json"}
        if settings.token is not None:
            headers["authorization"] = f"Bearer {settings.token.reveal()}"
        self.http = httpx2.Client(
            auth=None if settings.password is None else (settings.user, settings.password.reveal()),
            headers=headers,
            verify=settings.tls_context_for(settings.url),
            timeout=30,
            trust_env=False,
        )

    def ask(self, method: str, path: str, body: object = None, *, may_lack: bool = False) -> Any:
        """Return the answer's JSON; None for what it may lack."""
        about = f"the registry at {self._url}"
        try:
            response = self.http.request(method, self._url + path, json=body)
            if response.is_success:
                return response.json()
        except (httpx2.HTTPError, ValueError) as error:
            raise RetriableError(f"{about}: {error}") from error
        if may_lack and response.status_code == 404:
            return None
        kind = (
            RetriableError if response.status_code in (408, 429) or response.is_server_error else FatalError
        )
        raise kind(f"{about} answers {method} {path} with {response.status_code}: {response.text[:300]}")

    def versions(self, *, deleted: bool) -> _Versions:
        """Return all versions. A registry may cut a page short, or know no pages."""
        found: _Versions = {}
        while True:
            count = len(found)
            page = self.ask("GET", f"/schemas?deleted={str(deleted).lower()}&offset={count}&limit={PAGE}")
            found |= {(one["subject"], one["version"]): one for one in page}
            if len(found) == count:
                return found


class SchemaMirror:
    """The methods raise RetriableError, and FatalError if the target has other schemas under the same ids."""

    def __init__(self, settings: MirroredSchemas) -> None:
        self._source, self._target = _Registry(settings.source), _Registry(settings.target)
        self._seen: set[int] = set()
        self._highest = 0

    def check(self) -> None:
        for registry in (self._source, self._target):
            registry.ask("GET", "/config")

    def copy(self) -> None:
        """Import the versions that the target lacks, and hide those that the source has hidden."""
        wanted, present = self._source.versions(deleted=True), self._target.versions(deleted=True)
        importing: set[str] = set()
        # References first.
        for (subject, version), one in sorted(wanted.items(), key=lambda item: item[1]["id"]):
            if (known := present.get((subject, version))) is None:
                if subject not in importing:
                    self._prepare(subject)
                    importing.add(subject)
                content = {name: one[name] for name in CONTENT if name in one}
                self._target.ask("POST", f"/subjects/{_segment(subject)}/versions", content)
            elif known["id"] != one["id"]:
                raise FatalError(
                    f"version {version} of {subject} has the id {one['id']}, but {known['id']} in the target"
                    " registry: delete that subject there permanently"
                )
        hidden = wanted.keys() - self._source.versions(deleted=False).keys()
        visible = self._target.versions(deleted=False) if hidden else {}
        for subject, version in sorted(hidden & visible.keys(), key=lambda key: -wanted[key]["id"]):
            self._target.ask("DELETE", f"/subjects/{_segment(subject)}/versions/{version}", may_lack=True)
        self._seen |= {one["id"] for one in wanted.values()}
        self._highest = max((one["id"] for one in wanted.values()), default=0)

    def copy_for(self, keys_and_values: Iterable[bytes | None]) -> None:
        """Copy now if one of these names a new schema, so that no reader meets the record before its schema."""
        ids = {schema_id_of(data) or 0 for data in keys_and_values if data}
        if new := {one for one in ids - self._seen if 0 < one <= self._highest + IDS_AHEAD}:
            self.copy()
            self._seen |= new

    def _prepare(self, subject: str) -> None:
        name = _segment(subject)
        if level := (self._source.ask("GET", f"/config/{name}", may_lack=True) or {}).get(
            "compatibilityLevel"
        ):
            self._target.ask("PUT", f"/config/{name}", {"compatibility": level})
        self._target.ask("PUT", f"/mode/{name}?force=true", {"mode": "IMPORT"})

    def close(self) -> None:
        self._source.http.close()
        self._target.http.close()
