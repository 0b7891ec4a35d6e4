"""The console's pages for materialized views: the results of continuous SQL queries, each stored in a topic."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from starlette.responses import Response

from rafka.client.errors import NotAuthorized
from rafka.client.reports.lineage.report import diverged_topics
from rafka.client.reports.views import statuses_in_catalogs
from rafka.client.views import (
    LatestRecords,
    ViewDefinition,
    ViewTooLarge,
    read_catalog,
    read_catalogs,
    read_definitions,
)
from rafka.formats.strict_json import json_line
from rafka.web.console.page import PageError, PageRequest
from rafka.web.console.records.content import may_hold
from rafka.web.console.records.query import RecordQuery
from rafka.web.console.records.scan import CODECS, PREVIEW_CHARS, RUN_RECORDS

VIEW_BYTES_MAX = 8 << 20
"""The size limit of a view. Each session keeps the rows of the view that it last looked at in memory."""

_Row = dict[str, object]


async def listing(page: PageRequest) -> Response:
    """List the continuous queries with their states."""
    catalogs = list((await page.admin.perform(read_catalogs, CODECS)).values())
    if not catalogs:
        # This raises an error if the reason is a missing permission.
        await page.admin.perform(read_catalog, CODECS)
    names = {name for contents in catalogs for name in contents.definitions}
    statuses = await page.admin.perform(statuses_in_catalogs, CODECS, catalogs, names)
    listed = page.listed(statuses, lambda status: status.view.name)
    # The error of a dead letter may quote a masked field.
    return page.render("views.html", statuses=listed, hides_letters=bool(page.settings.masks))


async def rows(page: PageRequest) -> Response:
    """Show a view's rows. They are masked before they are searched or sorted."""
    name, session = page.text("topic"), page.session
    # Take the rows out of the session, so that two concurrent requests do not refresh the same object.
    records, session.view = session.view, None
    if records is None or records.topic != name:
        records = LatestRecords(name, VIEW_BYTES_MAX)
    try:
        await page.admin.perform(records.refresh, CODECS)
    except ViewTooLarge as error:
        raise PageError(f"{error}.", 413) from None
    # The records are stored under pairs of a partition and a key, and are shown in the order of their keys.
    by_key = sorted(records.rows, key=lambda partition_and_key: partition_and_key[1])
    latest = [(partition, records.rows[partition, key]) for partition, key in by_key]
    session.view = records
    query = RecordQuery(page)
    view_rows: list[_Row] = []
    for partition, row in latest:
        value = (await query.decoder(row).record(partition, row)).value
        view_rows.append(value.data if isinstance(value.data, dict) else {"_value": value.text})
        if len(view_rows) % RUN_RECORDS == 0:
            await asyncio.sleep(0)
    view = await _definition(page, name)
    declared_names = view.columns if view else ()
    seen_names = (column for row in view_rows for column in row)
    names = list(dict.fromkeys([*declared_names, *seen_names]))
    numbers = {column for column in names if any(_is_number(row.get(column)) for row in view_rows)}
    # The table's template takes a heading that begins with "#" for that of a numeric column.
    headings = {name: name.lstrip("#") or "_" for name in names}
    orders: dict[str, Callable[[_Row], object]] = {headings[name]: partial(_rank, name) for name in names}
    return page.render(
        "view.html",
        query=_shown_query(page, view) if view else "",
        divergence=(await page.admin.perform(diverged_topics, CODECS)).get(name),
        names=names,
        numbers=numbers,
        headings=["#" * (name in numbers) + headings[name] for name in names],
        rows=page.listed(view_rows, lambda row: " ".join(map(_cell, row.values())), orders=orders),
        cell=_cell,
    )


async def _definition(page: PageRequest, name: str) -> ViewDefinition | None:
    with suppress(NotAuthorized):
        return next(
            (view for view in await page.admin.perform(read_definitions, CODECS) if view.name == name), None
        )
    return None


def _shown_query(page: PageRequest, view: ViewDefinition) -> str:
    """Return a view's query on one line, unless it may compare a masked field with a literal."""
    origins = page.settings.origins
    if origins and (fields := origins.fields_of(view.name)):
        names = {*fields, "_key", "_value", "_headers"}
        if may_hold(view.written_query, names) or not all(map(origins.is_original, view.source_topics)):
            return "The query is hidden, since it may quote a masked field."
    return " ".join(view.written_query.split())


def _is_number(value: object) -> bool:
    return type(value) is not bool and isinstance(value, int | float)


def _cell(value: object) -> str:
    text = value if isinstance(value, str) else "NULL" if value is None else json_line(value, str)
    return text[:PREVIEW_CHARS]


def _rank(name: str, row: _Row) -> tuple[float, str] | None:
    """Return a row's sort key for the column `name`; None for NULL."""
    value = row.get(name)
    if value is None:
        return None
    return (value, "") if isinstance(value, int | float) else (0, _cell(value))
