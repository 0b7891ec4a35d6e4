"""The times of cron expressions."""

from datetime import datetime
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError


def next_cron_time(expression: str, zone: str, after_ms: int) -> int:
    """Return the first time after `after_ms` that an expression names. Raises ValueError.

    As in Debian's cron, a time of day that summer time skips or repeats still comes once.
    """
    try:
        after = datetime.fromtimestamp(after_ms // 1000, ZoneInfo(zone))
    except (LookupError, OSError, ValueError):
        raise ValueError(f'{zone!r:.60} is no time zone: give a name such as "Europe/Oslo"') from None
    try:
        # In the second of two hours with the same name, the library may begin with a time of the first.
        times = (round(moment.timestamp() * 1000) for moment in CronSim(expression, after))
        return next(time for time in times if time > after_ms)
    except (CronSimError, StopIteration) as error:
        raise ValueError(
            f"{expression!r:.60} is no cron expression ({str(error) or 'it names no time'}): give the minute, the hour,"
            ' the day, the month and the weekday, as in "30 3 * * mon-fri"'
        ) from None
