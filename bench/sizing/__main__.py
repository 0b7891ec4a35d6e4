"""Sizes a cluster for a load, by the formula of docs/operate/sizing.md.

    python bench/sizing estimate --records 20000 --record-bytes 1000 --partitions 48
    python bench/sizing costs                  # the CPU time of each kind of work, derived from the measurements
    python bench/sizing errors                 # the formula beside the measured loads that it was not derived from
    python bench/sizing measure calibration    # measures this machine, in two minutes
    python bench/sizing measure check

Only `measure` starts brokers. It needs Linux, Go, the C module and an idle machine. Each command takes
`--measurements FILE`, for a file other than bench/sizing/measurements.json.
"""

import argparse
import sys
from dataclasses import MISSING, fields
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))
sys.path.insert(1, str(Path(__file__).resolve().parents[2]))

from bench.sizing import report
from bench.sizing.calibration import (
    CALIBRATION_LOADS,
    CHECK_LOADS,
    MEASUREMENTS,
    fitted_costs,
    read_measurements,
    write_measurements,
)
from bench.sizing.formula import Load, SizingError, cluster_for

SECTIONS = {"calibration": CALIBRATION_LOADS, "check": CHECK_LOADS}
OTHER_CORES_MAX = 0.2
"""If other programs use more, they distort a measurement."""


def main(arguments: list[str]) -> None:
    parser = _parser()
    options = parser.parse_args(arguments)
    try:
        options.command(options)
    except SizingError as error:
        parser.exit(2, f"error: {error}\n")


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    commands = parser.add_subparsers(required=True)
    parsers = {}
    for command in (estimate, costs, errors, measure):
        subparser = parsers[command] = commands.add_parser(command.__name__, help=command.__doc__)
        subparser.add_argument("--measurements", type=Path, default=MEASUREMENTS, metavar="FILE")
        subparser.set_defaults(command=command)

    for field in fields(Load):
        name, text = "--" + field.name.replace("_", "-"), field.metadata["help"]
        if field.type is bool:
            parsers[estimate].add_argument(name, action="store_true", help=text)
        elif field.default is MISSING:
            parsers[estimate].add_argument(name, type=int, metavar="N", required=True, help=text)
        else:
            text += " (default: %(default)s)"
            parsers[estimate].add_argument(name, type=int, metavar="N", default=field.default, help=text)
    parsers[estimate].add_argument(
        "--workers", type=int, metavar="N", default=1, help="the brokers on each machine (default: 1)"
    )
    parsers[errors].add_argument("section", nargs="?", choices=SECTIONS, default="check")
    parsers[measure].add_argument("section", choices=SECTIONS)
    parsers[measure].add_argument("--seconds", type=float, default=3, help="for each load (default: 3)")
    return parser


def estimate(options: argparse.Namespace) -> None:
    """Print the cluster that a load needs."""
    load = Load(**{field.name: getattr(options, field.name) for field in fields(Load)})
    print(report.of_cluster(cluster_for(load, options.workers, _costs_us(options))))


def costs(options: argparse.Namespace) -> None:
    """Print the CPU time of each kind of work."""
    print(report.of_costs(_costs_us(options)))


def errors(options: argparse.Namespace) -> None:
    """Compare the formula with measured loads."""
    print(report.of_errors(read_measurements(options.measurements, options.section), _costs_us(options)))


def measure(options: argparse.Namespace) -> None:
    """Run loads on real brokers, and save what they cost."""
    from bench.sizing import measuring  # the other commands work without Rafka's dependencies

    measurements = []
    for measurement in measuring.measure(SECTIONS[options.section], options.seconds):
        print(f"{measurement.cores:.2f} cores for {measurement.load}", file=sys.stderr)
        if measurement.other_cores > OTHER_CORES_MAX:
            print(
                f"warning: other programs used {measurement.other_cores:.2f} cores meanwhile", file=sys.stderr
            )
        measurements.append(measurement)
    write_measurements(options.measurements, options.section, measurements)


def _costs_us(options: argparse.Namespace) -> dict[str, float]:
    return fitted_costs(read_measurements(options.measurements, "calibration"))


if __name__ == "__main__":
    main(sys.argv[1:])
