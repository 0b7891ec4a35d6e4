"""Converts what the programs of earlier releases have stored about themselves."""

from typing import Any


def program_record_fields(fields: dict[str, Any]) -> dict[str, Any]:
    """Add `keeps_rows` to a record of 0.5.0 or earlier, as its pipeline reports it without the setting `compact`."""
    reads_database = fields.get("source", "").partition(" ")[0] in ("sqlite", "postgres", "mysql")
    keeps_rows = fields.get("kind") == "pipeline" and (reads_database or bool(fields.get("inputs")))
    return {"keeps_rows": keeps_rows} | fields
