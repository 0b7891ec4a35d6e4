"""Finds the folders of Delta Lake, Iceberg and Hudi tables, in which only the metadata says which files still count.

All paths begin at the top of the bucket. A folder ends with a slash, and the top itself is "".
"""

import re
from collections.abc import Collection, Iterable
from typing import Final

import attrs

from rafka.connect import FatalError
from rafka.connect.connectors.s3.errors import connector_errors
from rafka.objects.bucket import BucketSettings

METADATA_FOLDERS: Final = ("_delta_log", ".hoodie", "metadata")
METADATA: Final = re.compile(
    r"(?P<folder>.*/)?(?:(?:_delta_log|\.hoodie)/.*|\.hoodie_partition_metadata[^/]*"
    r"|metadata/[^/]*(?:\.metadata\.json(?:\.gz)?|-m\d+\.avro))"
)
DATA_FOLDER: Final = re.compile(r"data|[^=]+=.*")
"""The names of the folders in which tables keep data. Hudi has others too, but puts a file of metadata into each."""


def folder_of_prefix(settings: BucketSettings) -> str:
    """Return the folder that the setting `prefix` names."""
    prefix = settings.prefix.strip("/")
    return prefix and f"{prefix}/"


def table_of_metadata(path: str) -> str | None:
    """Return the folder that an object shows to be a table's, if any."""
    metadata = METADATA.fullmatch(path)
    return (metadata["folder"] or "") if metadata else None


def _folders_of(path: str) -> list[str]:
    return ["", *(path[: slash.end()] for slash in re.finditer("/", path))]


def tables_above(settings: BucketSettings) -> set[str]:
    """Return the folders of the tables whose metadata lies beside the prefix or one of its parents.

    Raises FatalError if the keys may not look where the prefix suggests a table.
    """
    bucket = attrs.evolve(settings, prefix="").store()
    root = folder_of_prefix(settings)
    paths: list[str] = []
    for parent, child in zip(_folders_of(root), root.split("/")[:-1], strict=False):
        try:
            with connector_errors():
                for folder in METADATA_FOLDERS:
                    first_page = next(iter(bucket.list(parent + folder, chunk_size=1000)), ())
                    paths += (listed["path"] for listed in first_page)
        except FatalError as error:
            if DATA_FOLDER.fullmatch(child):
                raise FatalError(
                    f"{parent}{child}/ may be a part of a table, whose files include removed rows, and the keys may"
                    f" not list {parent or 'the top of the bucket'} to find out: allow that, or set"
                    " outside_table = true if these are plain files"
                ) from error
    return {table for table in map(table_of_metadata, paths) if table is not None}


def refuse_table_files(paths: Iterable[str], tables: Collection[str]) -> None:
    """Raise FatalError if an object is within the folder of one of the tables."""
    for path in paths if tables else ():
        for folder in filter(tables.__contains__, _folders_of(path)):
            raise FatalError(
                f"the folder {folder or '/'} holds a table of Delta Lake, Iceberg or Hudi, whose files include removed"
                " rows: export the table to plain files, or leave the folder out with prefix or match"
            )
