"""`rafka feature`: show and change the feature levels of a cluster (KIP-584)."""

from collections.abc import Mapping

import click

from rafka.cli.command import CommandGroup
from rafka.cli.network.connection import BrokerConnection
from rafka.cli.network.errors import TRANSIENT, check
from rafka.cli.network.retry import until_ready
from rafka.cli.options import with_broker
from rafka.cli.terminal.output import show_json, show_rows
from rafka.client.admin_requests import update_features_request
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.update_features_response import UpdateFeaturesResponse
from rafka.core.config.setting import nearest
from rafka.core.errors import RafkaError
from rafka.core.metadata.features import (
    ADVERTISED_FEATURES,
    COORDINATOR_LEVELS,
    RELEASE_FEATURE,
    STRICT_FEATURE,
    versions_request,
)
from rafka.core.metadata.update_features import UpgradeType

_dry_run = click.option(
    "--dry-run", is_flag=True, help="Check that every node allows the change, without making it."
)


@click.group(
    cls=CommandGroup,
    examples=["rafka feature list", "rafka feature upgrade"],
)
def feature() -> None:
    """Show and change the feature levels, which determine the record formats that a cluster may write."""


@feature.command("list", short_help="Show the level of each feature.", examples=["rafka feature list"])
@with_broker
def list_(*, bootstrap: str, as_json: bool) -> None:
    """Show the cluster's level of each feature, and the levels that the answering node supports."""
    with BrokerConnection(bootstrap) as connection:
        described = _described(connection)
    levels = _levels(described)
    rows = [
        {
            "feature": supported.name,
            "level": levels[supported.name],
            "lowest": supported.min_version,
            "highest": supported.max_version,
        }
        for supported in sorted(described.supported_features, key=lambda supported: supported.name)
        # These have no level to change here: `rafka upgrade` manages the one, and the other is always on.
        if supported.name not in (RELEASE_FEATURE, STRICT_FEATURE)
    ]
    (show_json if as_json else show_rows)(rows)


@feature.command(
    short_help="Raise feature levels, once all nodes are upgraded.",
    examples=["rafka feature upgrade", "rafka feature upgrade group.version=1 --dry-run"],
)
@click.argument("pairs", nargs=-1, metavar="[FEATURE=LEVEL]...")
@_dry_run
@with_broker
def upgrade(*, pairs: tuple[str, ...], dry_run: bool, bootstrap: str, as_json: bool) -> None:
    """Raise feature levels; without arguments, enable transactions and consumer, share and streams groups.

    Nodes of a version without these levels can no longer join the cluster.
    """
    _update(
        bootstrap, _parsed(pairs) or COORDINATOR_LEVELS, UpgradeType.UPGRADE, dry_run=dry_run, as_json=as_json
    )


@feature.command(short_help="Lower feature levels.", examples=["rafka feature downgrade share.version=0"])
@click.argument("pairs", nargs=-1, required=True, metavar="FEATURE=LEVEL...")
@_dry_run
@with_broker
def downgrade(*, pairs: tuple[str, ...], dry_run: bool, bootstrap: str, as_json: bool) -> None:
    """Lower feature levels. Clients that need a lowered feature fail, and its records stay in the logs."""
    _update(bootstrap, _parsed(pairs), UpgradeType.SAFE_DOWNGRADE, dry_run=dry_run, as_json=as_json)


def _parsed(pairs: tuple[str, ...]) -> dict[str, int]:
    wanted: dict[str, int] = {}
    for pair in pairs:
        name, _, level = pair.partition("=")
        if not (name and level.isascii() and level.isdecimal() and len(level) <= 4):
            raise click.UsageError(f"{pair!r} is not FEATURE=LEVEL, such as group.version=1")
        if name in wanted:
            raise click.UsageError(f"{name!r} is given twice")
        wanted[name] = int(level)
    return wanted


def _update(
    bootstrap: str, wanted: Mapping[str, int], way: UpgradeType, *, dry_run: bool, as_json: bool
) -> None:
    levels = update_levels(bootstrap, wanted, way, dry_run=dry_run)
    rows = [{"feature": name, "before": levels[name], "after": level} for name, level in wanted.items()]
    (show_json if as_json else show_rows)(rows)
    if dry_run and not as_json:
        click.echo("dry run: nothing was changed")


def update_levels(
    bootstrap: str, wanted: Mapping[str, int], way: UpgradeType, *, dry_run: bool = False
) -> dict[str, int]:
    """Change feature levels at once, and return all levels as they were. Raises RafkaError."""
    request = update_features_request(wanted, way, validate_only=dry_run)
    with BrokerConnection(bootstrap) as connection:
        levels = dict.fromkeys(ADVERTISED_FEATURES, 0) | _levels(_described(connection))
        for name in wanted:
            if name not in levels:
                hint = nearest(name, levels) or "see `rafka feature list`"
                raise RafkaError(f"there is no feature {name!r}: {hint}")
        answer = until_ready(
            lambda: connection.call(request, UpdateFeaturesResponse),
            lambda response: response.error_code,
            TRANSIENT,
        )
    check(answer.error_code, "features", answer.error_message)
    for result in answer.results:
        check(result.error_code, result.feature, result.error_message)
    return levels


def _described(connection: BrokerConnection) -> ApiVersionsResponse:
    answer = connection.call(versions_request(), ApiVersionsResponse)
    check(answer.error_code, "features", None)
    return answer


def _levels(described: ApiVersionsResponse) -> dict[str, int]:
    finalized = {entry.name: entry.max_version_level for entry in described.finalized_features}
    return {entry.name: 0 for entry in described.supported_features} | finalized
