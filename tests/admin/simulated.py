"""Runs operations against simulated brokers, and stops them after a chosen request."""

from contextlib import ExitStack, closing, contextmanager, nullcontext
from types import SimpleNamespace

from rafka.admin.mirrors.procedure import MirrorSide, drive
from rafka.client import Admin, make_admin, make_producer
from rafka.client.blocking.session import ClusterSession
from rafka.client.errors import ClientError
from rafka.client.script import RequestStep
from rafka.core.backup.catalogue import read_catalogue, read_sources
from rafka.core.config.resource_types import BROKER
from rafka.core.config.restoring import RESTORE_CLIENT_ID
from rafka.sim.backup.restored import perform_at_once
from rafka.sim.clients.library_driver import WALL_MS
from rafka.sim.mirrors.site import _Command
from rafka.sql.views.catalog import ViewCatalog


class Killed(BaseException):
    """Ends an operation as the end of its process would: no handler of errors runs."""


class SimulatedSession(ClusterSession):
    """A session in a simulated cluster. It raises Killed once `requests_max` requests have been answered."""

    def __init__(self, site, requests_max=None):
        self.site = site
        self.requests_left = requests_max
        self._clients = ExitStack()
        self._admins = {}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._clients.close()

    @property
    def admin(self):
        return self._admin_at(self.site)

    def _admin_at(self, site):
        if site not in self._admins:
            command = _Command(site, make_admin, {"client_id": RESTORE_CLIENT_ID})
            self._admins[site] = _SimulatedAdmin(self, self._clients.enter_context(closing(command)))
        return self._admins[site]

    def count_request(self):
        """Return whether the process ends after this request."""
        if self.requests_left is not None:
            self.requests_left -= 1
        return self.requests_left == 0

    @contextmanager
    def producer(self, **_):
        """Each record is sent in a request of its own, so that an interruption can come between any two."""

        def enqueue(*arguments, **fields):
            def produce(machine, client):
                yield (delivery := machine.send(*arguments, client.now, **fields))
                delivery.result()

            command.call(produce)
            if self.count_request():
                raise Killed

        with closing(_Command(self.site, make_producer, {"client_id": RESTORE_CLIENT_ID})) as command:
            yield SimpleNamespace(enqueue=enqueue, flush=lambda: None)

    def wall_ms(self):
        return WALL_MS + self.site.world.time_ns // 1_000_000

    def monotonic_s(self):
        return self.site.world.time_ns / 1e9

    def sleep(self, seconds):
        self.site.world.pass_time(int(seconds * 1000) + 1)

    def catalog(self, team=""):
        catalog = ViewCatalog(self.admin, "", team=team)
        catalog.session = self
        return catalog

    def drive(self, procedure, source):
        """Run a mirror's procedure with this session's cluster as the target."""

        def visit(step):
            admin = self._admin_at(source if step.side is MirrorSide.SOURCE else self.site)
            return admin.perform(lambda cluster: step.script(cluster.topology), "a visit")

        return drive(procedure, visit, lambda pause: self.sleep(pause.ms / 1000))


class _SimulatedAdmin(Admin):
    """The blocking admin client, with the simulated world in place of its thread."""

    machine = None

    def __init__(self, session, command):
        self._session = session
        self._command = command
        self._now = lambda: command._client.now
        self.machine = command._client.machine
        run = self.machine.run
        self.machine.run = lambda steps, *arguments: run(self._counted(steps), *arguments)

    def _counted(self, steps):
        reply = None
        while True:
            try:
                step = steps.throw(reply) if isinstance(reply, ClientError) else steps.send(reply)
            except StopIteration as end:
                return end.value
            try:
                reply = yield step
            except ClientError as error:
                reply = error
            if isinstance(step, RequestStep | list) and self._session.count_request():
                return None

    def _wait(self, operation):
        def user(*_):
            yield (pending := operation())
            return pending.result()

        result = self._command.call(user)
        if self._session.requests_left == 0:
            raise Killed
        return result


def no_progress(_verb):
    return nullcontext(SimpleNamespace(advance=lambda _: None, tell=lambda _: None))


def reader_of(site):
    return SimpleNamespace(run=lambda script: perform_at_once(script, site.world.store))


def back_up(site):
    """Switch the backup on, and return its catalogue once it has a restore point of the present state."""
    run = reader_of(site).run
    site.admin("alter_configs", "", {"backup.enable": "true", "backup.interval.ms": "200"}, kind=BROKER)
    site.until(lambda: any(run(read_catalogue(source)).points for source in run(read_sources())))
    site.world.pass_time(1000)
    return run(read_catalogue(*run(read_sources())))
