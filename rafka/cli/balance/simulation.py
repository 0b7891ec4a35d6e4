"""`rafka balance --simulate`: run the plan in the simulator and print the outcome.

The simulator runs a scenario, which is a scaled-down model of the cluster: it has only some of the partitions, and
each of its bytes stands for `scale` real ones. It injects faults during the moves, and checks the guarantees
("promises") that clients rely on.
"""

import click

from rafka.cli.balance.proposal import BalanceProposal
from rafka.client.blocking import Admin
from rafka.client.reports.durability import min_in_sync
from rafka.sim.runs.balance_plan import BalanceOutcome, scenario_of, simulate_plan

SHOWN = 5
"""The number of partitions listed for having had too few in-sync replicas."""
REFUSED = "library: not sent", "library: poll raises"
"""The prefixes of the simulator's counters for errors that would reach an application."""


def simulate(admin: Admin, proposal: BalanceProposal, seed: int) -> BalanceOutcome:
    """Run a plan in the simulator. Raises RafkaError if the cluster is too large or too degraded."""
    topics = sorted({partition.topic for partition in proposal.standing.partitions})
    min_isr = admin.perform(lambda _: min_in_sync(topics), "looking at topics")
    return simulate_plan(scenario_of(proposal.standing, proposal.moves, min_isr, proposal.rate), seed)


def refused(result: BalanceOutcome) -> int:
    """Count the errors that clients would have shown to their callers."""
    return sum(count for name, count in result.outcome.checked.items() if name.startswith(REFUSED))


def as_json(result: BalanceOutcome) -> dict[str, object]:
    """Return the outcome of the simulation as JSON data."""
    scenario, outcome = result.scenario, result.outcome
    return {
        "seed": outcome.seed,
        "violation": outcome.violation or None,
        "brokers": list(scenario.nodes),
        "partitions": len(scenario.parts),
        "moves": len(scenario.parts_to_move),
        "scale": scenario.scale,
        "virtual_ms": result.moved_ms,
        "faults": sum(outcome.fired.values()),
        "too_few_in_sync_ms": result.lacking_ms,
        "client_errors": refused(result),
        "hash": outcome.trace_hash,
    }


def show(result: BalanceOutcome) -> None:
    """Print the scope and the outcome of the simulation."""
    scenario, outcome = result.scenario, result.outcome
    click.echo(
        f"simulated with seed {outcome.seed}: {len(scenario.nodes)} brokers, "
        f"{_share(len(scenario.parts), scenario.partitions)} "
        f"partitions, {_share(len(scenario.parts_to_move), scenario.to_move)} moves, each byte for {scenario.scale:,}"
    )
    if scenario.nodes != tuple(range(1, len(scenario.nodes) + 1)):
        click.echo(
            "there " + ", ".join(f"node-{n} is broker {node}" for n, node in enumerate(scenario.nodes, 1))
        )
    faults = sum(outcome.fired.values())
    took = (
        "did not end" if result.moved_ms is None else f"took {result.moved_ms / 1000:.1f} s of virtual time"
    )
    click.echo(
        f"the moves {took}, while {faults} faults struck; clients were told of {refused(result)} errors"
    )
    longest = sorted(result.lacking_ms.items(), key=lambda entry: (-entry[1], entry[0]))
    lacking = ", ".join(f"{name} for {lacked_ms / 1000:.1f} s" for name, lacked_ms in longest[:SHOWN])
    more = f" and {len(longest) - SHOWN} more" if len(longest) > SHOWN else ""
    click.echo(f"fewer in sync than min.insync.replicas: {lacking or 'none'}{more}")
    verdict = f"VIOLATION {outcome.violation}" if outcome.violation else "every promise was kept"
    click.echo(f"{verdict} (hash {outcome.trace_hash})")


def _share(taken: int, total: int) -> str:
    return str(total) if taken == total else f"{taken} of {total}"
