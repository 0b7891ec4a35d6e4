"""The passes over a run's columns that are compiled. They are apart, since an edit needs a new build."""

from typing import Any

from rafka.speedups import hot


@hot
def classes_of(cells: Any) -> set[Any]:
    """Return the classes of a column's cells."""
    classes: set[Any] = set()
    last: Any = None
    for cell in cells:
        if type(cell) is not last:
            last = type(cell)
            classes.add(last)
    return classes


@hot
def _as_dict(row: Any) -> dict[Any, Any]:
    """Compiled code takes no subclass for a dict."""
    return row if type(row) is dict else dict(row)


@hot
def has_one_layout(rows: list[Any]) -> bool:
    """Whether all rows have the same field names, in the same order."""
    names: list[Any] = list(rows[0])
    for row in rows:
        fields = _as_dict(row)
        if len(fields) != len(names):
            return False
        index = 0
        for name in fields:
            if name is not names[index] and name != names[index]:
                return False
            index += 1  # noqa: SIM113
    return True


@hot
def field_columns(rows: list[Any], columns_max: int) -> dict[Any, list[Any]] | None:
    """Return the cells of each field, with None where a row lacks it. Return None if there are too many fields."""
    columns: dict[Any, list[Any]] = {}
    # Most rows have the fields of the first, and the very same objects as their names.
    names: list[Any] = []
    in_order: list[list[Any]] = []
    for number in range(len(rows)):
        index = 0
        for name, cell in _as_dict(rows[number]).items():
            if index < len(names) and name is names[index]:
                in_order[index][number] = cell
            else:
                if name not in columns:
                    if len(names) == columns_max:
                        return None
                    columns[name] = [None] * len(rows)
                    names.append(name)
                    in_order.append(columns[name])
                columns[name][number] = cell
            index += 1  # noqa: SIM113
    return columns


@hot
def origin_columns(records: Any) -> tuple[list[Any], list[Any], list[Any], list[Any], list[Any]]:
    """Return the topics, keys, values, headers and timestamps of the records that a consumer has read."""
    topics: list[Any] = []
    keys: list[Any] = []
    values: list[Any] = []
    headers: list[Any] = []
    timestamps: list[Any] = []
    for record in records:
        topics.append(record.topic)
        keys.append(record.key)
        values.append(record.value)
        headers.append(record.headers)
        timestamps.append(record.timestamp)
    return topics, keys, values, headers, timestamps


@hot
def _size(key: Any, value: Any, headers: Any) -> int:
    size = (0 if key is None else len(key)) + (0 if value is None else len(value))
    for name, content in headers:
        size += len(name) + (0 if content is None else len(content))
    return size


@hot
def size_of(records: Any) -> int:
    """Return the bytes of the keys, values and headers of the records that a consumer has read."""
    size = 0
    for record in records:
        size += _size(record.key, record.value, record.headers)
    return size


@hot
def size_of_columns(keys: Any, values: Any, headers: Any) -> int:
    """Like `size_of`."""
    size = 0
    for index in range(len(keys)):
        size += _size(keys[index], values[index], headers[index])
    return size


@hot
class AddedRecords:
    """Collects a source's records as columns."""

    def __init__(self) -> None:
        self.columns: dict[Any, Any] = {}
        """For each `RecordKind`, the keys, values, indices and places of its records."""
        self.count = 0

    @hot
    def add(self, kind: Any, key: Any, value: Any, place: Any = "") -> None:
        if kind not in self.columns:
            self.columns[kind] = [], [], [], []
        keys, values, indices, places = self.columns[kind]
        keys.append(key)
        values.append(value)
        indices.append(self.count)
        places.append(place)
        self.count += 1

    def clear(self) -> None:
        self.columns = {}
        self.count = 0
