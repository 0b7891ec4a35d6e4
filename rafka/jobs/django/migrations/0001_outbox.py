"""Creates the outbox. Going back leaves it, since it may hold jobs."""

from typing import Any

from django.db import migrations

from rafka.jobs.outbox import outbox_table


def _create_outbox(_apps: Any, editor: Any) -> None:
    editor.execute(outbox_table(editor.connection.vendor))


class Migration(migrations.Migration):  # type: ignore[misc]
    operations = (migrations.RunPython(_create_outbox, migrations.RunPython.noop, atomic=False),)
    atomic = False  # MySQL cannot create a table inside a transaction
