"""The topics of the catalogues of views and transforms.

A cluster has one shared catalogue of each kind, and a team can have its own. A team's topic has the shared topic's
name, followed by a dot and the team's name. The team "" stands for the shared catalogue.
"""

import re
from collections.abc import Iterable
from typing import Final

TEAM_NAME: Final = re.compile(r"[A-Za-z0-9][\w-]{0,63}", re.ASCII)
STATE_TOPICS: Final = re.compile(
    rf"(_rafka_views|rafka-transforms|rafka-transform-logs)(\.{TEAM_NAME.pattern})?"
    r"|_rafka_view-.+|rafka-connect-status|connect-.+-offsets",
    re.ASCII,
)
"""Matches the topics with the definitions and the state of programs, which no view or transform may write."""


def team_topic(shared_topic: str, team: str) -> str:
    """Return the topic that a team has in place of a shared one."""
    return f"{shared_topic}.{team}" if team else shared_topic


def team_topics(shared_topic: str, topics: Iterable[str]) -> dict[str, str]:
    """Return, by team, those of `topics` that are the shared topic or a team's own. The shared one comes first."""
    by_team = {}
    for topic in sorted(topics):
        name, _, team = topic.partition(".")
        # A mirror saves the records that it cuts off in TOPIC.unmirrored.
        if topic == shared_topic or (
            name == shared_topic and TEAM_NAME.fullmatch(team) and team != "unmirrored"
        ):
            by_team[team] = topic
    return by_team
