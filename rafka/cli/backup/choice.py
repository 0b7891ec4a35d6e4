"""Checks a backup's choice of topics against the programs that use them, and adds those programs' own topics."""

from collections.abc import Mapping

from rafka.cli.broker.configs import ConfigTarget, describe
from rafka.cli.lineage import known_lineage
from rafka.cli.network.connection import BrokerConnection
from rafka.core.backup.choice import backup_filter
from rafka.core.config.remote.store import BACKUP_EXCLUDE, BACKUP_INCLUDE, chooses_topics
from rafka.core.config.resource_types import BROKER
from rafka.core.config.setting import entries
from rafka.core.errors import RafkaError
from rafka.core.regex.syntax import PatternError
from rafka.programs.results.harm import harm_of_partial_backup, state_patterns


def stored_choice(bootstrap: str) -> dict[str, str]:
    """Return the cluster's patterns by the names of their settings."""
    with BrokerConnection(bootstrap) as connection:
        settings = describe(connection, ConfigTarget(BROKER, ""), [BACKUP_INCLUDE, BACKUP_EXCLUDE])
    return {setting.name: setting.value for setting in settings if setting.value}


def harm_of_choice(bootstrap: str, settings: Mapping[str, str]) -> list[str]:
    """Return how the patterns among some settings harm programs."""
    if not chooses_topics(settings):
        return []
    try:
        is_backed_up = backup_filter(settings)
    except PatternError:
        return []  # the broker explains what is wrong with the pattern
    return harm_of_partial_backup(known_lineage(bootstrap), is_backed_up)


def topics_with_programs(bootstrap: str, settings: Mapping[str, str]) -> str:
    """Return the patterns of the chosen topics, with those for the programs that write them. Raises RafkaError."""
    chosen = settings[BACKUP_INCLUDE]
    try:
        is_backed_up = backup_filter(settings)
    except PatternError:
        return chosen
    graph = known_lineage(bootstrap)
    if graph.caveats:
        raise RafkaError(f"--with-programs cannot find all programs: {graph.caveats[0]}")
    return ",".join(dict.fromkeys([*entries(chosen), *state_patterns(graph, is_backed_up)]))
