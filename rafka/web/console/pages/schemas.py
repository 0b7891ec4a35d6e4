"""The subjects of a schema registry: versions, the changes between them, and compatibility."""

import json
from difflib import unified_diff
from typing import Any

from starlette.responses import Response

from rafka.core.security.acl.model import AclOperation
from rafka.formats.units import counted
from rafka.schemas.client import subject_path
from rafka.web.console.page import PageError, PageRequest
from rafka.web.console.permissions import need_cluster_right
from rafka.web.console.records.content import SCHEMA_KINDS, RecordContent
from rafka.web.console.rendering import json_tokens, url
from rafka.web.registry.changes import LEVELS

DIFF_LINES_MAX = 2000
"""The time of a comparison grows with the square of the lines."""


async def listing(page: PageRequest) -> Response:
    """Show a page of subjects with their latest versions."""
    names = page.listed(
        sorted(await _call(page, "GET", "/subjects")) if page.settings.registry else [], size=25
    )
    latest = {name: await page.registry.get(f"{subject_path(name)}/versions/latest") for name in names.rows}
    return page.render("services/schemas.html", names=names, latest=latest, kinds=SCHEMA_KINDS)


async def detail(page: PageRequest) -> Response:
    """Show a version of a subject, and its changes from the one before."""
    path = subject_path(page.text("subject"))
    versions = await _call(page, "GET", f"{path}/versions")
    shown = await page.registry.get(f"{path}/versions/{page.number('version', max(versions))}")
    text, changes = _text(shown), []
    if earlier := max((one for one in versions if one < shown["version"]), default=None):
        sides = _text(await page.registry.get(f"{path}/versions/{earlier}")).splitlines(), text.splitlines()
        if max(map(len, sides)) <= DIFF_LINES_MAX:
            changes = list(unified_diff(*sides, lineterm=""))[3:]
    kind = shown.get("schemaType", "AVRO")
    return page.render(
        "services/schema.html",
        versions=versions,
        shown=shown,
        kind=kind,
        schema=RecordContent(SCHEMA_KINDS.get(kind, kind), text, None, is_json=kind != "PROTOBUF"),
        earlier=earlier,
        changes=changes,
        level=(await page.registry.get(f"{_config_path(page)}?defaultToGlobal=true")).get(
            "compatibilityLevel"
        ),
        levels=LEVELS,
    )


async def register(page: PageRequest) -> Response:
    """Add a version to a subject, which may be new."""
    subject = page.text("subject")
    try:
        references = json.loads(page.content("references").strip() or "[]")
    except (ValueError, RecursionError) as error:
        raise PageError(f"The references are not valid JSON: {error}") from error
    schema = page.content("schema").replace("\r\n", "\n")
    body = {"schemaType": page.choice("kind", SCHEMA_KINDS), "schema": schema, "references": references}
    added = await _call(page, "POST", f"{subject_path(subject)}/versions", body)
    return page.done(f"The schema has the id {added['id']}.", url("/schema", subject=subject))


async def set_compatibility(page: PageRequest) -> Response:
    """Change the rule for a subject's new versions."""
    level = page.choice("level", LEVELS)
    await _call(page, "PUT", _config_path(page), {"compatibility": level})
    return page.done(f"The compatibility is now {level}.", url("/schema", subject=page.text("subject")))


async def delete(page: PageRequest) -> Response:
    """Soft-delete a subject."""
    subject = page.text("subject")
    if page.is_confirmed:
        await _call(page, "DELETE", subject_path(subject))
        return page.done(f"Deleted the subject {subject}.", "/schemas")
    versions = await _call(page, "GET", f"{subject_path(subject)}/versions")
    effect = (
        f"This deletes {subject} with its {counted(len(versions), 'version')}. Producers that look the subject up "
        "will fail. Existing records can still be read by their schema id."
    )
    return page.confirm("Delete subject", effect, url("/schema", subject=subject))


async def _call(page: PageRequest, method: str, path: str, body: object = None) -> Any:
    if not (page.settings.forwards_login or page.settings.has_subject_acls):
        await need_cluster_right(
            page, AclOperation.DESCRIBE_CONFIGS if method == "GET" else AclOperation.ALTER
        )
    return await page.registry.request(method, path, body)


def _config_path(page: PageRequest) -> str:
    if not page.text("subject"):
        raise PageError("The link names no subject.", 404)
    return "/config" + subject_path(page.text("subject")).removeprefix("/subjects")


def _text(version: dict[str, Any]) -> str:
    if version.get("schemaType") == "PROTOBUF":
        return str(version["schema"])
    return "".join(token for _, token in json_tokens(version["schema"], is_indented=True))
