"""Collects the schemas that a schema references, from a local image or a remote registry."""

from collections.abc import Awaitable, Callable

from rafka.web.registry.records import SchemaContent, SchemaReference
from rafka.web.schemas.errors import RegistryCode, RegistryError
from rafka.web.schemas.source import DEPENDENCIES_MAX, SchemaSource

DEPTH_MAX = 100


async def resolve(
    content: SchemaContent, fetch: Callable[[SchemaReference], Awaitable[SchemaContent]]
) -> SchemaSource:
    """Return a schema with all its dependencies. Of references with one name, the schema's own or the first wins."""
    own = {one.name: one for one in content.references}
    seen: set[str] = set()
    dependencies = []

    async def visit(schema: SchemaContent, depth: int) -> None:
        for reference in schema.references:
            if reference.name in seen:
                continue
            seen.add(reference.name)
            if len(seen) > DEPENDENCIES_MAX or depth > DEPTH_MAX:
                why = f"A schema may reference {DEPENDENCIES_MAX} others, {DEPTH_MAX} levels deep."
                raise RegistryError(RegistryCode.TOO_LARGE, why)
            target = await fetch(own.get(reference.name, reference))
            if target.kind != content.kind:
                why = f"The reference {reference.name} is of type {target.kind}, not {content.kind}."
                raise RegistryError(RegistryCode.INVALID_SCHEMA, why)
            await visit(target, depth + 1)
            dependencies.append((reference.name, target.text))

    await visit(content, 1)
    return SchemaSource(content.kind, content.text, tuple(dependencies))
