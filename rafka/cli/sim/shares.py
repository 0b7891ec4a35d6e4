"""The part of a report of `rafka sim --seeds` that says how much the runs have checked.

A promise is a guarantee that the simulator checks. Its share is the fraction of the runs it applies to in which it
was checked to the end. An allowance is a named exception by which a check accepts what would otherwise be a
violation.
"""

import shlex
from collections import Counter
from pathlib import Path

import click

from rafka.cli.terminal.output import show_plain
from rafka.sim.report.coverage import (
    PromiseShare,
    RecordedShares,
    fallen,
    read_shares,
    shares_of,
    unguarded,
    write_shares,
)
from rafka.sim.runs.campaign import EVERY, Job, Verdict


class SweepCoverage:
    """What the runs of one sweep have checked, compared with the shares of a recorded sweep."""

    def __init__(self, verdicts: list[Verdict], recorded: dict[str, PromiseShare]) -> None:
        self.shares = shares_of(verdict.promises for verdict in verdicts)
        self.fallen = fallen(self.shares, recorded)
        self.unguarded = unguarded(self.shares, recorded) if recorded else []
        """The promises for which the comparison with the recorded shares cannot fail."""
        self._recorded = recorded
        self._uses: Counter[str] = Counter()
        self._runs: Counter[str] = Counter()
        """The number of runs that used each allowance."""
        for verdict in verdicts:
            self._uses.update(verdict.allowances)
            self._runs.update(verdict.allowances.keys())

    def show(self) -> None:
        """Print the tables of the promises and of the allowances that were used, and the unguarded promises."""
        rows = [
            [name, str(share.runs), str(share.checked), _percent(share)]
            for name, share in self.shares.items()
        ]
        show_plain([["promise", "applies in runs", "checked to the end", "share"], *rows])
        if self._uses:
            click.echo()
            rows = [[name, f"{uses:,}", str(self._runs[name])] for name, uses in sorted(self._uses.items())]
            show_plain([["allowance", "uses", "in runs"], *rows])
        if self.unguarded:
            click.echo()
            click.echo(f"too few runs to detect even a fall to 0 %: {' '.join(self.unguarded)}")

    def complaints(self) -> list[str]:
        """Return a line for each promise whose share has fallen."""
        return [
            f"{name} was checked to the end in {_percent(self.shares[name])} of {self.shares[name].runs} runs; "
            f"the recorded share is {_percent(self._recorded[name])}"
            for name in self.fallen
        ]

    def as_json(self) -> dict[str, object]:
        """Return the content of the tables, and the promises that have fallen or are unguarded."""
        return {
            "promises": {
                name: {"runs": share.runs, "checked": share.checked, "share": share.checked / share.runs}
                for name, share in self.shares.items()
            },
            "allowances": {
                name: {"uses": uses, "runs": self._runs[name]} for name, uses in sorted(self._uses.items())
            },
            "fallen": self.fallen,
            "unguarded": self.unguarded,
        }


def recorded_shares(path: Path, job: Job) -> dict[str, PromiseShare]:
    """Return the shares that a file has for a job's options. Raises: UsageError."""
    shares = _read(path).get(_key(job))
    if shares is None:
        raise click.UsageError(f"{path} has no shares for `{_key(job)}`: record them with --record-shares")
    return shares


def check_recordable(path: Path) -> None:
    """Refuse a file that shares cannot be added to, before the sweep runs. Raises: UsageError."""
    if path.exists():
        _read(path)
    elif not path.parent.is_dir():
        raise click.UsageError(f"{path}: there is no such directory")


def record_shares(path: Path, job: Job, shares: dict[str, PromiseShare]) -> None:
    """Replace a job's shares in a file, and keep those of other jobs. Raises: UsageError."""
    sweeps = _read(path) if path.exists() else {}
    try:
        write_shares(path, sweeps | {_key(job): shares})
    except OSError as error:
        raise click.UsageError(f"{path}: {error.strerror}") from error


def _read(path: Path) -> RecordedShares:
    try:
        return read_shares(path)
    except OSError as error:
        raise click.UsageError(f"{path}: {error.strerror}") from error
    except ValueError as error:
        raise click.UsageError(f"{path}: {error}") from error


def _key(job: Job) -> str:
    """Name a job by all the options on which its shares depend."""
    options = job.options()
    if job.profile == "default":
        options = ["--profile", "default", *options]
    if job.profile == EVERY and job.nodes == 1:  # without the option, some of its seeds run on three nodes
        options += ["--nodes", "1"]
    return shlex.join(options)


def _percent(share: PromiseShare) -> str:
    return f"{100 * share.checked // share.runs} %"  # rounded down, so that 100 % means every run
