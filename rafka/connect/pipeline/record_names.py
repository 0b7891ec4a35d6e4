"""Checks the transforms' setting `only` against the names that records can have.

A name that matches nothing would turn its transform off in silence, and so let a masked field through. Within a
name, ANY_NAME stands for a part that the data or the user's code chooses. No check can confirm such a part, so a
transform that hides fields must not depend on one.
"""

from collections.abc import Collection, Iterable, Sequence
from fnmatch import fnmatchcase

from rafka.connect.connector import ANY_NAME, SourceConnector
from rafka.connect.errors import FatalError, SettingError
from rafka.connect.pipeline.transforms import hides_fields, names_after
from rafka.connect.results.table_source import TableSource
from rafka.connect.settings import suggestion
from rafka.connect.worker.task import ConnectTask, LimitedTransform, RecordTransform


def check_only(transforms: Sequence[RecordTransform], source_names: Iterable[str], pipeline: str) -> None:
    """Raise SettingError for a pattern that matches no name. An empty name stands for the pipeline's."""
    names = [name or pipeline for name in source_names]
    for index, transform in enumerate(transforms):
        if isinstance(transform, LimitedTransform):
            for pattern in transform.patterns:
                if problem := _problem(pattern, names, pipeline, is_hiding=hides_fields(transform.transform)):
                    raise SettingError(("transform", index, "only"), problem)
        names = list(dict.fromkeys(later for name in names for later in names_after(transform, name)))


def check_only_with_tables(task: ConnectTask, source: object) -> None:
    """Check `only` against the tables that a connected source has found by patterns. Raises FatalError."""
    is_limited = any(isinstance(transform, LimitedTransform) for transform in task.transforms)
    if not (is_limited and isinstance(source, SourceConnector) and isinstance(source, TableSource)):
        return
    if source.record_names(source.settings) is None:
        try:
            check_only(task.transforms, source.table_keys(), task.pipeline)
        except SettingError as error:
            raise FatalError(f"{error} (a table must exist before only can name it)") from None


def _problem(pattern: str, names: Collection[str], pipeline: str, *, is_hiding: bool) -> str:
    """Return what is wrong with a pattern, or ""."""
    if any(fnmatchcase(name, pattern) for name in names):
        return ""
    certain = [name for name in names if ANY_NAME not in name]
    if len(certain) == len(names):
        if certain == [pipeline]:
            return f"no record is named {pattern}; all are named {pipeline}: remove only from this transform"
        return f"no record is named {pattern}; {suggestion(pattern, certain)[:500]}"
    if not is_hiding:
        return ""
    return (
        f"{pattern} cannot be checked, since data or code chooses the records' names, and a misspelling would show"
        " the fields: remove only, put this transform before those that choose names, or give a source of your own"
        " the method record_names"
    )
