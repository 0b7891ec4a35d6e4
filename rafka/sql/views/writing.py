"""The last step of a continuous query, which turns the changes of its result into records."""

from enum import StrEnum

from rafka.sql.views.encoding import RowEncoder
from rafka.sql.views.steps import BatchStep, RowChanges, RowEvaluation, RowTooLarge, digest
from rafka.streams.operators.operation import Push, Wiring


class OutputKeys(StrEnum):
    """How the records of a query get their keys."""

    UNIQUE = "unique"
    """The key that the query computes, which no two rows share."""
    GIVEN = "given"
    """The key that the query computes, if any. Rows are never retracted."""
    SERIAL = "serial"
    """A running number. Rows are never retracted."""
    CONTENT = "content"
    """The row's digest, and a number that tells equal rows apart."""


def write(
    evaluate: RowEvaluation, encoder: RowEncoder, keys: OutputKeys, bytes_max: int, wiring: Wiring
) -> list[Push]:
    """Build the operator that writes result rows as records. `evaluate` returns a key and the cells of each row."""
    context = wiring.context
    store = wiring.store
    header_bytes = sum(len(name) + len(content or b"") for name, content in encoder.headers)
    is_numbered = keys in (OutputKeys.SERIAL, OutputKeys.CONTENT)

    def take(_: RowChanges) -> None:
        records: list[tuple[bytes | None, bytes | None, int]] = []
        for change, (key, *cells) in step.row_by_row(evaluate):
            try:
                text = encoder.spell(cells)
                value = encoder.value(text)
                size = header_bytes + len((key or "").encode()) + len(value)
                if size > bytes_max:
                    raise RowTooLarge(size)
            except ValueError as error:
                step.set_aside(change, error)
                continue
            key_text = numbered_key(text, change.weight) if is_numbered else key
            record_key = None if key_text is None else encoder.key(key_text)
            if change.weight > 0:
                records.append((record_key, value, change.time))
            else:
                records.append((record_key, None, change.time))
        if keys is OutputKeys.UNIQUE:
            # Added rows come before retracted ones, so an update becomes one record, without a tombstone.
            first_by_key = {key: (key, value, time) for key, value, time in reversed(records)}
            records = list(first_by_key.values())
        context.headers = encoder.headers
        for record in records:
            wiring.forward(*record)
        context.headers = ()

    def numbered_key(text: str, sign: int) -> str:
        """Count a row in or out, and return the key of the copy that is added or removed."""
        name = digest(text).hex() if keys is OutputKeys.CONTENT else "row"
        entry_key = b"c" + name.encode()
        old_count = int(store.raw.get(entry_key) or 0)
        new_count = old_count + sign
        if new_count > 0:
            store.raw.put(entry_key, b"%d" % new_count)
        else:
            store.raw.delete(entry_key)
        return f"{context.partition}-{name}-{max(old_count, new_count)}"

    step = BatchStep(wiring, take)
    return step.pushes
