"""Counts, sizes and durations as text."""


def counted(count: int, one: str, many: str = "") -> str:
    """Return a count with its noun. many: an irregular plural."""
    return f"{count:,} {one if count == 1 else many or f'{one}s'}"


def size_text(size_bytes: int) -> str:
    """Return a size in decimal units, such as 12.3 GB."""
    size, units = float(size_bytes), ["B", "kB", "MB", "GB", "TB"]
    while size >= 1000 and len(units) > 1:
        size, units = size / 1000, units[1:]
    return f"{size:.0f} {units[0]}" if units[0] == "B" else f"{size:.1f} {units[0]}"


def time_text(seconds: float) -> str:
    """Return an approximate duration."""
    for unit, name in ((86_400, "days"), (3600, "h"), (60, "min")):
        if seconds >= 2 * unit:
            return f"{seconds / unit:.0f} {name}"
    return f"{max(seconds, 1):.0f} s"
