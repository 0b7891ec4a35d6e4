"""Checks that a publication carries what the source `postgres` needs, and does no harm to the application.

PostgreSQL lets any table be published, but afterwards refuses the application's updates if the publication cannot
identify the table's rows. `_check_harmless` follows the rules in the manual's "CREATE PUBLICATION" to find that out
beforehand.
"""

from rafka.connect.connectors.postgres.connection import quoted
from rafka.connect.connectors.postgres.publication import Publication
from rafka.connect.connectors.postgres.tables import CapturedTable
from rafka.connect.connectors.sql.changes import outbox_columns
from rafka.connect.errors import FatalError


class PublicationCheck:
    """The checks of one publication. Each raises FatalError with a remedy."""

    def __init__(self, publication: Publication) -> None:
        self._publication = publication
        self._catalogue = publication.catalogue
        self._settings = publication.settings

    def _alter_advice(self, option: str) -> str:
        return f"run ALTER PUBLICATION {quoted(self._publication.name)} SET ({option})"

    def check(self) -> None:
        """Raise FatalError unless the publication exists or can be created, and carries the needed operations."""
        settings = self._settings
        needed = list(settings.wanted)
        if settings.truncate == "stop":
            needed.append("truncate")
        if lacking := [operation for operation in needed if not self._publication.publishes(operation)]:
            remedy = self._alter_advice(f"publish = '{', '.join([*settings.wanted, 'truncate'])}'")
            setting = "truncate" if lacking[0] == "truncate" else "operations"
            raise FatalError(
                f"the publication {self._publication.name} leaves out each {lacking[0]}: {remedy},"
                f" or change the setting {setting}"
            )
        may_create = "SELECT has_database_privilege(current_database(), 'CREATE')"
        if not self._publication.exists and not self._catalogue.rows(may_create)[0][0]:
            raise FatalError(
                f"permission denied to create the publication {self._publication.name}: let the tables' owner create it"
                " WITH (publish_via_partition_root)"
            )

    def check_table(self, table: CapturedTable) -> None:
        """Raise FatalError unless a table's rows and changes can be read, and the application can go on changing it."""
        if self._publication.excludes(table):
            raise FatalError(
                f"the publication {self._publication.name} excludes {table.label}: remove it from the list after EXCEPT"
            )
        for leaf in table.leaves:
            name = (
                f"the table {leaf.label}" if leaf is table else f"the partition {leaf.label} of {table.label}"
            )
            if leaf.kind == "f" or not leaf.is_logged:
                raise FatalError(
                    f"{name} is {'foreign' if leaf.kind == 'f' else 'unlogged'}, so its changes cannot be read"
                )
            if self._publication.publishes("update") or self._publication.publishes("delete"):
                self._check_harmless(table, leaf, name)
        self._check_carried(table)
        self._check_generated(table)
        columns = self._publication.columns(table)
        if not (table.is_reachable and all(column.is_readable for column in columns)):
            raise FatalError(
                f"permission denied to read {table.label}: grant SELECT on it, and USAGE on its schema"
            )
        if table.has_policy:
            raise FatalError(f"row security hides rows of {table.label}: give the user BYPASSRLS")
        if self._settings.format == "outbox":
            outbox_columns(table.label, [column.name for column in columns])

    def _check_harmless(self, table: CapturedTable, leaf: CapturedTable, name: str) -> None:
        """Raise FatalError if publishing a table would make PostgreSQL refuse the application's updates of it."""
        harm = "or PostgreSQL refuses its updates while it is published"
        identifying = set(leaf.identifying)
        # A partitioned table ("p") needs a key, or its next partition would have no identity.
        if not identifying or (table.kind == "p" and not table.key):
            remedy = "" if table.kind == "p" else ", REPLICA IDENTITY FULL"
            raise FatalError(
                f"{name} needs a primary key that is not deferrable{remedy} or an index as its REPLICA IDENTITY,"
                f' {harm}; operations = ["insert"] needs none'
            )
        if not identifying >= set(table.key):
            raise FatalError(f"the REPLICA IDENTITY of {name} lacks a column of the key")
        listed = self._publication.column_list(table)
        is_identity_full = leaf.identity == "f"
        if listed is not None and (is_identity_full or not identifying.issubset(listed)):
            raise FatalError(f"{name} needs a REPLICA IDENTITY within the publication's column list, {harm}")
        for column_name in self._publication.filter_columns(table):
            if column_name not in identifying:
                raise FatalError(
                    f"{name} needs {column_name}, which the row filter uses, in its REPLICA IDENTITY, {harm}"
                )
        if self._catalogue.version < 18:
            return
        for column in leaf.columns:
            if column.name in identifying and not self._publication.carries(table, column):
                remedy = "choose another identity"
                if column.generated == "s":  # stored, not virtual
                    remedy = self._alter_advice("publish_generated_columns = stored")
                raise FatalError(
                    f"{name} has the generated column {column.name} in its REPLICA IDENTITY: {remedy}, {harm}"
                )

    def _check_generated(self, table: CapturedTable) -> None:
        """Raise FatalError if records would lack a generated column that neither a setting nor a column list omits."""
        if not self._settings.reads_generated or self._publication.column_list(table) is not None:
            return
        for column in table.columns:
            is_virtual = column.generated == "v"
            if self._publication.carries(table, column) or (is_virtual and self._settings.generated):
                continue
            if self._catalogue.version < 18:
                remedy = "upgrade to PostgreSQL 18"
            elif is_virtual:
                remedy = "set generated = true to leave out only the virtual columns"
            else:
                remedy = self._alter_advice("publish_generated_columns = stored")
            raise FatalError(
                f"PostgreSQL does not send the generated column {column.name} of {table.label}: {remedy},"
                " or set generated = false to leave out all generated columns"
            )

    def _check_carried(self, table: CapturedTable) -> None:
        """Raise FatalError unless the publication can carry a table's changes, with its key and under its name."""
        publication = self._publication
        for column in table.columns:
            if column.name in table.key and not publication.carries(table, column):
                raise FatalError(
                    f"the publication {publication.name} cannot carry {column.name}, a key column of"
                    f" {table.label}"
                )
        if table.kind == "p" and not publication.is_via_root:
            alternative = (
                ". To continue Debezium's topic of each partition, name the partitions in tables instead"
            )
            raise FatalError(
                f"the publication {publication.name} sends the partitions of {table.label} under their own names:"
                f" {self._alter_advice('publish_via_partition_root')}{alternative if self._settings.debezium else ''}"
            )
        if publication.has_ancestor_of(table) and publication.is_via_root:
            raise FatalError(
                f"the publication {publication.name} sends the changes of {table.label} as those of its parent:"
                " read that, or use another publication"
            )
        if not publication.marks(table) and not (table.is_own and publication.is_own):
            raise FatalError(
                f"permission denied to publish {table.label}:"
                f" let its owner add it to the publication {publication.name}"
            )
