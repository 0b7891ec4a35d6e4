"""`rafka run --testing`: checks the options, and runs the broker of `rafka.testing` instead of the usual one."""

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import Any

import click
from click.core import ParameterSource

from rafka.cli.node.run import refuse_downgrade
from rafka.cli.options import refuse_idle
from rafka.cli.web.options import listen_address
from rafka.core.config.observability import LOGGER_LEVELS
from rafka.core.effects import Note
from rafka.io.broker import StartupReporter, check_ready_file, remove_ready_file, settings_of
from rafka.io.log_output import open_log_output
from rafka.testing.deployment import DeploymentOptions
from rafka.testing.served.broker import ServedBroker, ServedCluster, ServedDeployment

EXCLUDED = ("secure", "secure_dir", "add_scram", "workers", "record", "metrics_listen")
OF_ONE_BROKER = ("data_dir", "listen", "advertise", "node_id", "native", "websocket")


class ControlledLauncher:
    """The `BrokerLauncher` of `rafka run --testing`. Its constructor raises a usage error for conflicting options."""

    def __init__(self, ctx: click.Context) -> None:
        refuse_idle(ctx, EXCLUDED, "a broker without --testing")
        self._address = _loopback_address(ctx.params["testing_listen"])
        self._has_data_dir = ctx.get_parameter_source("data_dir") is ParameterSource.COMMANDLINE
        self._parent = os.getppid() if ctx.params["testing_end_with_parent"] else None
        self._nodes = ctx.params["testing_nodes"]
        if self._nodes > 1:
            refuse_idle(ctx, OF_ONE_BROKER, "a single broker, without --testing-nodes")
        self._options = DeploymentOptions(
            sasl=_users(ctx.params["testing_sasl"]), like_kafka=ctx.params["testing_like_kafka"] or None
        )

    def run(
        self, *, settings: Mapping[str, str], on_ready: Callable[[str], None] | None, **options: Any
    ) -> int:
        """Serve until told to stop. The data is temporary, unless --data-dir or a setting names a directory."""
        data_dir = options["data_dir"] if self._has_data_dir else None
        ready_file = options["ready_file"]
        effective = settings_of(
            settings, *(options[name] for name in ("data_dir", "listen", "advertise", "node_id"))
        )
        levels = effective.given.get(LOGGER_LEVELS, "")
        notes = open_log_output(options["log_level"], options["log_format"], loggers=levels)
        for warning in effective.warnings:
            notes(Note("warning", "setting", {"what": warning}))
        data_dir = settings.get("log.dirs") or settings.get("log.dir") or data_dir
        if data_dir is not None:
            refuse_downgrade(settings, data_dir.strip())
            if self._options["sasl"]:
                warning = "the test controls ask for no login, so --testing-sasl does not protect the data directory"
                notes(Note("warning", "setting", {"what": warning}))
        check_ready_file(ready_file)
        broker: ServedDeployment
        if self._nodes > 1:
            broker = ServedCluster(self._nodes, settings, options["driver"], notes, **self._options)
        else:
            broker = ServedBroker(effective, data_dir, options["driver"], notes, **self._options)
        remove_ready_file(ready_file)
        try:
            broker.serve(self._address, StartupReporter(notes, ready_file, on_ready).tell, self._parent)
        finally:
            remove_ready_file(ready_file)
        return 0


def _users(pairs: tuple[str, ...]) -> dict[str, str] | None:
    if not all("=" in pair for pair in pairs):
        raise click.BadParameter("write USER=PASSWORD", param_hint="--testing-sasl")
    return dict(pair.split("=", 1) for pair in pairs) or None


def _loopback_address(text: str) -> tuple[str, int]:
    host, port = listen_address(text, "--testing-listen")
    with suppress(ValueError):
        if host == "localhost" or ip_address(host).is_loopback:
            return host, port
    raise click.BadParameter(
        "the controls have no authentication, so they listen only on loopback", param_hint="--testing-listen"
    )
