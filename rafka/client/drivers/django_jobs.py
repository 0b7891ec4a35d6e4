"""Treats Django's database connections around a job as Django does around a request.

Otherwise a connection that the database has closed would fail every later job. Nothing happens in a program that has
not imported and configured Django. Sources: Django's `close_old_connections` and `ASGIHandler`.
"""

import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TypeVar

J = TypeVar("J")


def call_in_thread(handler: Callable[[J], object], job: J) -> object:
    """Call a handler. The thread's connections last as long as `CONN_MAX_AGE` says, unless they are broken."""
    _close_old_connections()
    try:
        return handler(job)
    finally:
        _close_old_connections()


async def call_in_task(handler: Callable[[J], Awaitable[object]], job: J) -> object:
    """Await a handler. Django runs its queries in a thread of this job's own, whose connections end with the job."""
    from rafka.client.drivers.job_loops import is_asyncio_task  # it imports asyncio, which threads do without

    if not _uses_django() or not is_asyncio_task():  # Django does not run on trio
        return await handler(job)
    from asgiref.sync import ThreadSensitiveContext, sync_to_async

    async with ThreadSensitiveContext():
        try:
            return await handler(job)
        finally:
            await sync_to_async(_close_connections)()


def _uses_django() -> bool:
    if "django.db" not in sys.modules:
        return False
    from django.conf import settings

    return bool(settings.configured)


def _close_old_connections() -> None:
    if _uses_django():
        from django import db

        with suppress(db.Error):  # the job has not failed because a broken connection cannot be closed
            db.close_old_connections()


def _close_connections() -> None:
    from django import db

    with suppress(db.Error):
        db.connections.close_all()
