"""`rafka run --workers N`: several brokers on one machine, because a process uses one core.

    worker-1, worker-2 …    each worker's folder in the data directory
    node.id, and ports      as configured for the first worker, and one higher for each further worker
    broker.rack             the host, unless it is set: a partition's replicas then spread over machines

Clients connect to the leaders directly, so workers relay nothing. Without process.roles, the workers form their own
cluster: the first is also the controller, on the port after the last worker's, and the first start formats the
directories. With process.roles, they join that cluster, the first with all its roles and the others as brokers.
`rafka format` must then prepare each directory, unless the first worker is the only controller.

A worker that dies is restarted. If it never served, all workers stop, and its log output has the cause. The first
worker stops last, since a controlled shutdown needs the controller. Each line of log output names its worker.
"""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import IO, Final

import attrs
import click

from rafka.cli.child_process import same_import_path
from rafka.cli.main import main
from rafka.core.config.advertised import with_advertised_hosts
from rafka.core.config.quorum import BOOTSTRAP, BROKER, CLUSTER_ID, CONTROLLER_NAMES, OFFSETS_REPLICAS, ROLES
from rafka.core.config.security.listeners import override_name
from rafka.core.config.setting import entries
from rafka.core.config.settings import Settings
from rafka.core.errors import ConfigError, RafkaError
from rafka.hosting.ports import steady_port
from rafka.io.broker import DEFAULT_DATA_DIR, StartupReporter, remove_ready_file, settings_of
from rafka.io.log_output import keep_recent, open_log_output
from rafka.io.signals import handled_signals
from rafka.io.storage.auto_format import format_node, is_only_controller
from rafka.io.storage.datadir import META, identity_of, random_uuid, uuid_text

OWN_VARIABLES: Final = ("RAFKA_LISTEN", "RAFKA_DATA_DIR", "RAFKA_METRICS_LISTEN")
"""The variables whose values are already part of each worker's settings."""
BEGIN: Final = f"from {__name__} import begin; begin()"
PR_SET_PDEATHSIG: Final = 1
"""The Linux option that signals a process when its parent ends."""
PAUSE_S: Final = 1.0
LOOK_S: Final = 0.02
SIGNAL_LOOK_S: Final = 0.5
"""The longest wait of the main thread. A signal that another thread receives does not wake it to run the handler."""


@attrs.define(eq=False)
class Worker:
    """A broker process. directory: its data. While it serves, a file beside the directory holds its address."""

    number: int
    directory: Path
    settings: dict[str, str]
    process: subprocess.Popen[bytes] | None = None

    @property
    def ready(self) -> Path:
        """Return the file that exists while the worker serves."""
        return self.directory.with_name(self.directory.name + ".ready")

    def signal_process(self, number: int) -> None:
        """Send a signal to the worker, if it runs."""
        if self.process is not None and self.process.poll() is None:
            self.process.send_signal(number)


class Workers:
    """The supervisor of the workers, with the interface of `BrokerLauncher`."""

    def __init__(self, count: int) -> None:
        self.count = count
        self._events: SimpleQueue[Worker | int] = SimpleQueue()
        """Workers that have ended, and signals."""
        self._options: list[str] = []
        self._form = ""

    def run(  # noqa: PLR0913 – one keyword for each option of the command
        self,
        *,
        settings: Mapping[str, str],
        data_dir: str,
        listen: str,
        advertise: str | None,
        node_id: int | None,
        driver: str,
        ready_file: str | None,
        log_level: str,
        log_format: str,
        record: str | None,
        record_bytes: int,
        about: Mapping[str, str] | None,
        on_ready: Callable[[str], None] | None = None,
        on_tls: object = None,
    ) -> int:
        """Serve until told to stop; return the exit code. Raises: RafkaError when that cannot begin."""
        del record_bytes, about, on_tls  # the listeners are in other processes
        if record is not None:
            raise click.UsageError("--record covers a single broker: run it without --workers")
        base = settings_of(settings, data_dir, listen, advertise, node_id)
        root = Path(base.log_dirs or DEFAULT_DATA_DIR).absolute()
        workers = [
            Worker(number, root / f"worker-{number}", one)
            for number, one in enumerate(plan(base, self.count), 1)
        ]
        check_root(root, self.count)
        if not base.membership.is_clustered or is_only_controller(base):
            prepare(workers)
        self._form = log_format
        self._options = ["--driver", driver, "--log-level", log_level, "--log-format", log_format]
        for number in handled_signals():
            signal.signal(number, lambda number, _: self._events.put(number))
        reporter = StartupReporter(open_log_output(log_level, log_format), ready_file, on_ready)
        try:
            return self._serve(workers, reporter)
        finally:
            remove_ready_file(ready_file)

    def _serve(self, workers: list[Worker], reporter: StartupReporter) -> int:
        for worker in workers:
            self._start(worker)
        has_told = False
        while True:
            if not has_told and all(worker.ready.exists() for worker in workers):
                has_told = True
                reporter.tell(",".join(worker.ready.read_text("utf-8").strip() for worker in workers))
            if (event := self._next_event(SIGNAL_LOOK_S if has_told else LOOK_S)) is None:
                continue
            if isinstance(event, int) or not has_told:
                self._end(workers)
                return 0 if isinstance(event, int) else 1
            click.echo(f"worker {event.number} has died, and is started again", err=True)
            time.sleep(PAUSE_S)
            self._start(event)

    def _next_event(self, timeout_s: float) -> Worker | int | None:
        try:
            return self._events.get(timeout=timeout_s)
        except Empty:
            return None

    def _start(self, worker: Worker) -> None:
        worker.ready.unlink(missing_ok=True)
        command = [sys.executable, "-c", BEGIN, "run", "--data-dir", str(worker.directory)]
        command += ["--ready-file", str(worker.ready), "--console", "none", *self._options]
        environment = {name: text for name, text in os.environ.items() if name not in OWN_VARIABLES}
        environment |= same_import_path()
        worker.process = subprocess.Popen(  # noqa: S603 – this Python, with our own arguments
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            env=environment,
            start_new_session=True,  # a terminal's Ctrl-C is for this process, which ends them in order
        )
        assert worker.process.stdin is not None
        with (
            contextlib.suppress(BrokenPipeError),
            worker.process.stdin as pipe,
        ):  # `ps` must not show passwords
            pipe.write(json.dumps(worker.settings).encode())
        threading.Thread(target=self._watch, args=(worker, worker.process), daemon=True).start()

    def _watch(self, worker: Worker, process: subprocess.Popen[bytes]) -> None:
        """Forward a worker's log output until it ends."""
        assert process.stderr is not None
        forward_output(process.stderr, worker.number, is_json=self._form == "json")
        process.wait()
        self._events.put(worker)

    def _end(self, workers: list[Worker]) -> None:
        """Stop all workers, the first one last. Each further signal is passed on."""
        for group in (workers[1:], workers[:1]):
            for worker in group:
                worker.signal_process(signal.SIGTERM)
            while any(worker.process is not None and worker.process.poll() is None for worker in group):
                if isinstance(self._next_event(SIGNAL_LOOK_S), int):
                    for worker in workers:
                        worker.signal_process(signal.SIGTERM)


def begin() -> None:
    """Run `rafka` in a worker's process, which is signalled when its parent ends."""
    if sys.platform == "linux":
        import ctypes

        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
    sys.argv += [f"--set={name}={text}" for name, text in json.load(sys.stdin).items()]
    main()


def plan(base: Settings, count: int) -> list[dict[str, str]]:
    """Return the settings of each worker. base: those of the first. Raises: ConfigError."""
    given = {name: text for name, text in base.revealed().items() if name != "log.dirs"}
    given.setdefault("broker.rack", socket.gethostname())
    if BROKER not in base.membership.roles:
        raise ConfigError(
            ROLES, given[ROLES], "workers are brokers, and this node is none", "leave --workers out"
        )
    if not base.membership.is_clustered:
        last = max(one.port for one in base.listeners)
        controller = f"127.0.0.1:{last + count if last else steady_port()}"
        given["listeners"] += f",CONTROLLER://{controller}"
        given |= {ROLES: "broker,controller", CONTROLLER_NAMES: "CONTROLLER", BOOTSTRAP: controller}
        given = _controller_security(base) | given | _protocol_map(base)
        given.setdefault(OFFSETS_REPLICAS, "1")
        given = with_advertised_hosts(given, socket.getfqdn)
    plans = [_of_worker(given, base.node_id, place) for place in range(count)]
    for one in plans:
        Settings.from_pairs(one)
    return plans


def _controller_security(base: Settings) -> dict[str, str]:
    """Return the settings that protect the added controller listener like the listener for replication."""
    model = base.membership.inter_broker
    prefix, protocol = override_name("", model), base.security_protocol(model)
    own = {
        name.removeprefix(prefix): text for name, text in base.revealed().items() if name.startswith(prefix)
    }
    if protocol.endswith("SSL"):
        own["ssl.endpoint.identification.algorithm"] = ""  # certificates rarely name 127.0.0.1
    found = {override_name(name, "CONTROLLER"): text for name, text in own.items()}
    if mechanism := base.given.get("sasl.mechanism.inter.broker.protocol"):
        found["sasl.mechanism.controller.protocol"] = mechanism
    return found


def _protocol_map(base: Settings) -> dict[str, str]:
    """Return the protocol map with the added controller listener, unless the default one fits."""
    name, protocol = "listener.security.protocol.map", base.security_protocol(base.membership.inter_broker)
    if name not in base.given and protocol == "PLAINTEXT":
        return {}
    known = entries((base.of_listener("", name) or "").upper())
    is_mapped = any(one.startswith("CONTROLLER:") for one in known)
    return {} if is_mapped else {name: ",".join([*known, f"CONTROLLER:{protocol}"])}


def _of_worker(given: dict[str, str], node_id: int, place: int) -> dict[str, str]:
    """Return the settings of the worker that comes `place` places after the first."""
    own = given | {"node.id": str(node_id + place)}
    if place == 0:
        return own
    own[ROLES] = BROKER
    names = entries(given.get(CONTROLLER_NAMES, "").upper())
    for key in ("listeners", "advertised.listeners"):
        if key in given:
            mine = [one for one in entries(given[key]) if one.partition("://")[0].upper() not in names]
            own[key] = ",".join(_moved(one, place) for one in mine)
    if "metrics.listen" in given:
        own["metrics.listen"] = _moved(given["metrics.listen"], place)
    return own


def _moved(address: str, place: int) -> str:
    """Return an address with its port raised. Port 0 stays 0."""
    host, _, port = address.rpartition(":")
    return f"{host}:{int(port) + place if int(port) else 0}"


def check_root(root: Path, count: int) -> None:
    """Raise RafkaError if there is data in a directory that these workers would not serve."""
    if (root / META).exists():
        raise RafkaError(
            f"{root} is the data directory of one broker: leave --workers out, or choose another"
        )
    there = len(list(root.glob("worker-*/" + META)))
    if there > count:
        raise RafkaError(f"{root} has the data of {there} workers: give --workers {there}")


def prepare(workers: list[Worker]) -> None:
    """Format the directories that are new, all for one cluster whose first voter is the first worker."""
    first = Settings.from_pairs(workers[0].settings)
    found = identity_of(str(workers[0].directory), first.node_id)
    cluster_id = found.cluster_id if found else first.given.get(CLUSTER_ID) or uuid_text(random_uuid())
    for worker in workers:
        if not (worker.directory / META).exists():
            format_node(str(worker.directory), Settings.from_pairs(worker.settings), cluster_id)


def forward_output(lines: IO[bytes], worker: int, *, is_json: bool) -> None:
    """Write log output to standard error, line by line, with the number of its worker."""
    for line in lines:
        text = line.rstrip(b"\n")
        if is_json and text.endswith(b"}"):
            text = text[:-1] + b', "worker": %d}' % worker
        elif not is_json:
            text += b" worker=%d" % worker
        keep_recent(text.decode(errors="replace"))
        try:
            sys.stderr.buffer.write(text + b"\n")
            sys.stderr.buffer.flush()
        except OSError:  # stderr is closed, but the worker's pipe must still be drained
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())
