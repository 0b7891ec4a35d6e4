"""A bank on two topics, whose tellers and copiers use several client libraries. A partition is an account.

A teller moves money: one transaction writes a debit and a credit to the ledger, and some are aborted on purpose. A copier
reads some accounts of the ledger, and writes each entry to the statements in the transaction that commits its offsets.
An entry is `TRANSFER:AMOUNT`. Its copy ends in `@ATTEMPT`, because a history takes each value only once.
"""

import itertools
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from random import Random

from rafka.sim.check.reader import Recorder
from tests.clients.support import until
from tests.nemesis.clients import WITH_OFFSETS, CallError, ClientProcess
from tests.nemesis.hosts import RECOVERY_S, Hosts
from tests.nemesis.judge import LEDGER, STATEMENTS, judge
from tests.process.history_clients import Notes
from tests.process.workload import Worker

ACCOUNTS = 6
PAUSE_S = 0.1
"""The default pause between two transactions of a client, which bounds the load."""
ABORTED = 0.15
REOPENED = 0.01
"""The shares of transactions that are aborted on purpose, and after which the producer is replaced."""

Entry = tuple[str, int, str]
"""Topic, account and value."""


class Clerk(Worker):
    """A client that writes down what it does. latencies_s: of its commits, from the first record on."""

    def __init__(self, notes: Notes, client: ClientProcess, seed: int, pause_s: float = PAUSE_S) -> None:
        self.pause_s = pause_s
        self.notes, self.client, self.process = notes, client, notes.process()
        self.random = Random(f"{seed} {client.name}")
        self.latencies_s: list[float] = []
        self.last_error = ""
        self._is_open = False
        super().__init__()

    def note(self, kind: str, f: str, value: object = None) -> None:
        self.notes.note(self.process, kind, f, value)

    def attempt(self, name: str, *arguments: object) -> tuple[bool, object]:
        """Make a call; whether it succeeded, and its result. After the watchdog has struck, there is no producer."""
        ended = len(self.client.overdue)
        try:
            return True, self.client.call(name, *arguments)
        except CallError as error:
            self.last_error = str(error)
            self.notes.note(self.client.name, "info", "error", self.last_error)
            self._is_open &= len(self.client.overdue) == ended
            time.sleep(PAUSE_S)
            return False, None

    def ensure_producer(self) -> bool:
        """Have a producer. A new one ends the transaction that the last has left."""
        self._is_open = self._is_open or self.attempt("open")[0]
        return self._is_open

    def transact(self, entries: Sequence[Entry], offsets: dict[int, int], *, commits: bool) -> bool:
        """Run a transaction with the producer; whether it is known to be committed. offsets: of the ledger."""
        began_s = time.monotonic()
        sends = [["send", f"{topic}-{account}", value] for topic, account, value in entries]
        read = {f"{LEDGER}-{account}": offset for account, offset in offsets.items()}
        passed = [["commit", self.client.name, read]] if offsets else []
        self.note("invoke", "txn", sends + passed)
        is_sent, placed = self.attempt("send", entries)
        if is_sent and offsets:
            is_sent, _ = self.attempt("offsets", LEDGER, list(offsets.items()))
        if not (is_sent and commits):
            self.note("fail", "txn")
            self._is_open = self._is_open and self.attempt("abort")[0]
            return False
        if not self.attempt("commit")[0]:
            self.note("info", "txn")
            self._is_open = False
            return False
        told = [["send", key, [offset, value]] for (_, key, value), offset in zip(sends, placed, strict=True)]
        self.note("ok", "txn", told + passed)
        self.latencies_s.append(time.monotonic() - began_s)
        self._is_open = self.random.random() >= REOPENED
        return True

    def read_from(self, places: Sequence[tuple[str, int, int]]) -> bool:
        """Assign topics and accounts, each at an offset."""
        if is_assigned := self.attempt("assign", places)[0]:
            for f, kind in itertools.product(("assign", "seek"), ("invoke", "ok")):
                self.note(kind, f, [f"{topic}-{account}" for topic, account, _ in places])
        return is_assigned

    def poll(self) -> list[tuple[str, int, int, str]] | None:
        """Return topic, account, offset and value of the next records; None after an error, which loses the position."""
        self.note("invoke", "poll", [["poll"]])
        is_polled, records = self.attempt("poll")
        by_key = defaultdict(list)
        for topic, account, offset, value in records or ():
            by_key[f"{topic}-{account}"].append([offset, value])
        self.note("ok" if is_polled else "fail", "poll", [["poll", by_key]])
        return records


class Teller(Clerk):
    """closing: the entry without an amount that it has committed to every account, last of all."""

    is_closing = False
    closing: str | None = None

    def work(self, stopping: Callable[[], bool]) -> None:
        for number in itertools.count():
            if stopping() or self.closing:
                return
            if not self.ensure_producer():
                continue
            transfer = f"{self.client.name}-{number}"
            if self.is_closing:
                entries = [(LEDGER, account, f"{transfer}:0") for account in range(ACCOUNTS)]
                self.closing = f"{transfer}:0" if self.transact(entries, {}, commits=True) else None
                continue
            (payer, payee), amount = self.random.sample(range(ACCOUNTS), 2), self.random.randint(1, 99)
            entries = [(LEDGER, payer, f"{transfer}:{-amount}"), (LEDGER, payee, f"{transfer}:{amount}")]
            self.transact(entries, {}, commits=self.random.random() >= ABORTED)
            time.sleep(self.pause_s)


class Copier(Clerk):
    def __init__(
        self, notes: Notes, client: ClientProcess, seed: int, pause_s: float, accounts: Sequence[int]
    ) -> None:
        self.accounts = list(accounts)
        super().__init__(notes, client, seed, pause_s)

    def work(self, stopping: Callable[[], bool]) -> None:
        is_placed = False
        for attempt in itertools.count():
            if stopping():
                return
            if not self.ensure_producer() or not (is_placed := is_placed or self._resume()):
                continue
            records = self.poll()
            is_placed = records is not None
            if records:
                entries = [(STATEMENTS, account, f"{value}@{attempt}") for _, account, _, value in records]
                offsets = {account: offset + 1 for _, account, offset, _ in records}
                is_placed = self.transact(entries, offsets, commits=self.random.random() >= ABORTED)
                time.sleep(self.pause_s)

    def _resume(self) -> bool:
        """Go back to the committed offsets."""
        self.note("invoke", "committed")
        is_told, offsets = self.attempt("committed", LEDGER, self.accounts)
        if not is_told:
            self.note("fail", "committed")
            return False
        starts = dict(zip(self.accounts, offsets, strict=True))
        told = {f"{LEDGER}-{account}": None if offset < 0 else offset for account, offset in starts.items()}
        self.note("ok", "committed", {"group": self.client.name, "offsets": told})
        return self.read_from([(LEDGER, account, max(offset, 0)) for account, offset in starts.items()])


class Auditor(Clerk):
    """Reads both topics from the start, until each account has the closing entries. books: the values, by topic."""

    def __init__(self, notes: Notes, client: ClientProcess, closings: Sequence[str]) -> None:
        self.closings = closings
        self.books: dict[str, list[tuple[int, str]]] = {}
        self.missing = {"everything"}
        super().__init__(notes, client, 0)

    def work(self, stopping: Callable[[], bool]) -> None:
        places = list(itertools.product((LEDGER, STATEMENTS), range(ACCOUNTS)))
        records = None
        while self.missing and not stopping():
            if records is None:
                self.books = {LEDGER: [], STATEMENTS: []}
                self.missing = {(*place, closing) for place in places for closing in self.closings}
                if not self.read_from([(*place, 0) for place in places]):
                    continue
            for topic, account, _, value in (records := self.poll()) or ():
                self.books[topic].append((account, value))
                self.missing.discard((topic, account, value.partition("@")[0]))


class Bank:
    """history: the file of all that the clients did, once the bank is closed; books: what the last auditor read."""

    def __init__(
        self,
        cluster: Hosts,
        commands: Mapping[str, Sequence[str]],
        seed: int,
        pause_s: float,
        ending: ExitStack,
    ) -> None:
        self.cluster, self.history, self._ending = cluster, cluster.directory / "history.jsonl", ending
        self.notes = Notes(LEDGER, ACCOUNTS)
        self.notes.recorder = Recorder()  # markers and aborted records leave gaps
        self.books: dict[str, list[tuple[int, str]]] = {}
        self.clerks: list[Clerk] = []
        self._bootstrap, self._commands = cluster.bootstrap, commands
        ending.callback(self._write_history)
        for topic in (LEDGER, STATEMENTS):
            cluster.create(topic, ACCOUNTS)
        for library in commands:
            self._hire(Teller, library, seed, pause_s)
        for number, library in enumerate(WITH_OFFSETS):
            self._hire(Copier, library, seed, pause_s, range(number, ACCOUNTS, len(WITH_OFFSETS)))

    def note(self, what: str) -> None:
        """Write down what the nemesis does."""
        print(time.strftime("%H:%M:%S", time.gmtime()), what, flush=True)
        self.notes.note("nemesis", "info", "fault", what)

    def progress(self) -> None:
        """Wait until every client has committed transactions that it began after this call."""
        wanted = {one: len(one.latencies_s) + 4 for one in self.clerks}
        self._await(lambda one: len(one.latencies_s) >= wanted[one], self.clerks, "more commits")

    def close(self) -> None:
        """Let the clients finish, read the books with each library, and judge."""
        tellers = [one for one in self.clerks if isinstance(one, Teller)]
        for teller in tellers:
            teller.is_closing = True
        self._await(lambda one: one.closing, tellers, "the closing entries")
        auditors = [
            self._hire(Auditor, library, [one.closing for one in tellers]) for library in self._commands
        ]
        self._await(
            lambda one: not one.missing, auditors, "the closing entries in all accounts of both topics"
        )
        for clerk in self.clerks:
            clerk.stop()
        self._write_history()
        self.books = auditors[-1].books
        wrong = judge(self.history, [one.books for one in auditors])
        assert not wrong, "\n".join(wrong[:20])
        self.cluster.await_health()
        for topic in (LEDGER, STATEMENTS):
            until(lambda topic=topic: self.cluster.agree_on(topic, ACCOUNTS), "all replicas are the same")
        for one in self.clerks:
            print(f"{one.client.name}: {len(one.latencies_s)} commits; overdue calls: {one.client.overdue}")

    def _hire(self, kind: type[Clerk], library: str, *arguments: object) -> Clerk:
        name = f"{library}-{kind.__name__.lower()}"
        client = ClientProcess(
            self._commands[library], self._bootstrap, name, self.cluster.directory, self.cluster.login
        )
        clerk = kind(self.notes, self._ending.enter_context(client), *arguments)
        self._ending.callback(clerk.abandon)
        self.clerks.append(clerk)
        return clerk

    def _await(self, is_done: Callable[[Clerk], object], clerks: Sequence[Clerk], what: str) -> None:
        def are_done() -> bool:
            self.cluster.check_alive()
            for one in self.clerks:
                one.check()
            return all(map(is_done, clerks))

        try:
            until(are_done, what, RECOVERY_S)
        except AssertionError as error:
            for one in itertools.filterfalse(is_done, clerks):
                error.add_note(f"waited for {one.client.name}, whose last error was: {one.last_error}")
            raise

    def _write_history(self) -> None:
        self.history.write_text("\n".join(self.notes.recorder.lines()))


@contextmanager
def open_bank(
    cluster: Hosts, commands: Mapping[str, Sequence[str]], seed: int, pause_s: float = PAUSE_S
) -> Iterator[Bank]:
    """Run the clients during the block, and judge what they saw after it."""
    with ExitStack() as ending:
        bank = Bank(cluster, commands, seed, pause_s, ending)
        bank.progress()
        yield bank
        bank.close()
