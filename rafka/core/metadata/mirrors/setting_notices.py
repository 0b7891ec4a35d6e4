"""The notice of a topic setting that a mirror has not copied. Brokers write the notice, and commands read it."""

import re
from collections.abc import Collection, Iterable, Sequence
from typing import Final

_TOPICS_NAMED: Final = 3
_NOTICE: Final = re.compile(r"the source's (\S+) of (.+?)(?: and (\d+) more)? stays behind: ")


def setting_notice(setting: str, topics: Sequence[str]) -> str:
    """Return the notice that the copies of these topics lack a setting."""
    named = ", ".join(topics[:_TOPICS_NAMED])
    if len(topics) > _TOPICS_NAMED:
        named += f" and {len(topics) - _TOPICS_NAMED} more"
    return (
        f"the source's {setting} of {named} stays behind: set it here where that is possible, "
        "or accept this by adding it to the mirror's topic.properties.exclude"
    )


def settings_left_behind(notices: Iterable[str], topics: Collection[str]) -> dict[str, str]:
    """Return each setting that a mirror's notices report for any of `topics`, with a text that names those topics.

    `topics` are names at the source. A notice names only its first topics, and the text estimates the rest.
    """
    topics_by_setting = {}
    for match in filter(None, map(_NOTICE.match, notices)):
        named = [topic for topic in match[2].split(", ") if topic in topics]
        if unnamed_max := min(int(match[3] or 0), len(topics) - len(named)):
            named.append(f"up to {unnamed_max} of the {'other ' if named else ''}topics")
        if named:
            topics_by_setting[match[1]] = ", ".join(named)
    return topics_by_setting
