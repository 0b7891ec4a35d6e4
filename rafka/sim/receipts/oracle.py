"""Checks the receipts and other proof documents that simulated clients get.

A partition with receipts has a Merkle tree over its committed batches. A head is the tree's signed root at some
size. A receipt proves that a record is under a head, and a consistency proof that a head extends an earlier one.

    RE1  A document verifies, with a key that the metadata has.
    RE2  A receipt is for the record that was acknowledged at its offset, and never for an aborted one.
    RE3  No two documents of one tree contradict each other, unless a broker has reported an unclean election.
    RE4  A committed record that the log keeps has a receipt, and a tree that is never turned off starts at
         offset 0.
    RE5  No replica reports a difference, or a broken receipt, without a cause.
    RE6  A tree grows only over offsets that some replica has known to be committed.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from rafka.client.receipts import InvalidProof, verify_consistency, verify_head, verify_receipt
from rafka.core.effects import SECRET_FILE
from rafka.core.node.receipts.copier import DIFFER
from rafka.core.node.receipts.keeper import BROKEN
from rafka.core.node.receipts.prover import CHANGED
from rafka.core.node.receipts.service import MAY_BE_BROKEN
from rafka.core.node.services import services_of
from rafka.core.receipts.documents import ProofDocument
from rafka.core.receipts.tree import HashTree
from rafka.core.record.builder import Record
from rafka.core.record.hashing import record_hash
from rafka.core.time_units import MS
from rafka.sim.authentication.client import node_on
from rafka.sim.oracles.allowances import RECEIPTS_AFTER_LOSS
from rafka.sim.oracles.ledger import Ledger, Violation, without_indexes
from rafka.sim.world.process import SimProcess
from rafka.sim.world.world import World

ABORTED: Final = b"aborted"
"""The beginning of the values in transactions that their producer aborts."""
_WATCH_NS: Final = 20 * MS

TreeName = tuple[str, int]
"""Identifies a tree: its partition as `topic-index`, and the offset at which it starts."""


class ReceiptOracle:
    """The checks of one run. Its methods raise Violation. A `key` parameter names a partition."""

    def __init__(self, world: World, ledger: Ledger) -> None:
        self.heads: dict[TreeName, dict[int, ProofDocument]] = {}
        """The heads that clients have got, by tree and size."""
        self.keys: dict[str, None] = {}
        """The public keys that have signed a head, as an ordered set."""
        self.is_watching = True
        self._world = world
        self._ledger = ledger
        self._processes: dict[SimProcess, None] = {}
        self._committed: dict[str, int] = {}
        """The highest high watermark that any replica has had, by partition."""
        self._ends: dict[HashTree, int] = {}
        """The end offset of each replica's tree at the last check."""
        self._records: dict[tuple[str, int], str] = {}
        """The hash of each record, by partition and offset."""
        self._batches: dict[tuple[TreeName, int], tuple[object, ...]] = {}
        """What the first receipt for an offset has said about its batch, by tree and offset."""

    def watch(self, _subject: None = None) -> None:
        """Periodically check how the trees have grown (RE6).

        Also remember every process, so that its log output can still be read after it has ended.
        """
        self._processes |= dict.fromkeys(host.process for host in self._world.hosts if host.process)
        self._check_growth()
        if self.is_watching:
            self._world.at(self._world.time_ns + _WATCH_NS, self.watch, None)

    def is_damaged(self, key: str) -> bool:
        """Return whether a fault has corrupted a partition's files or a broker's key."""
        files = (file for host in self._world.hosts for file in without_indexes(host.damaged))
        return any(file.startswith((f"{key}/", SECRET_FILE)) for file in files)

    def is_excused(self, key: str) -> bool:
        """Return whether a partition may have lost committed records."""
        return any(log == key for log, _ in self._reports(MAY_BE_BROKEN)) or self.is_damaged(key)

    def wrong(self, rule: str, key: str, what: str) -> None:
        """Report a violation, unless the partition may have lost committed records."""
        if not self.is_excused(key):
            raise Violation(rule, f"{key}: {what}")
        self._ledger.excuse(RECEIPTS_AFTER_LOSS)

    def committed(self, key: str, record: Record) -> None:
        """Check and remember a record that was acknowledged."""
        self._is_at(key, record.offset, _hash_of(record))

    def head(self, head: ProofDocument) -> None:
        """Check a head."""
        with self._verifying():
            verify_head(head, [head["key"]])
        self.keys[head["key"]] = None
        first = self.heads.setdefault(tree_of(head), {}).setdefault(head["size"], head)
        if (first["root"], first["end"]) != (head["root"], head["end"]):
            self.wrong("RE3", tree_of(head)[0], f"two heads of size {head['size']} differ")
        self._ledger.count("RE3")

    def receipt(self, receipt: ProofDocument, record: Record) -> None:
        """Check the receipt that was given for a record."""
        head, batch = receipt["head"], receipt["batch"]
        with self._verifying():
            verify_receipt(receipt, [head["key"]])
        self.head(head)
        key = tree_of(head)[0]
        if receipt["offset"] != record.offset:
            raise Violation("RE2", f"{key}: offset {record.offset} gets the receipt of {receipt['offset']}")
        self._is_at(key, record.offset, receipt["hash"])
        if (record.value or b"").startswith(ABORTED) and receipt["hash"] == _hash_of(record):
            self.wrong("RE2", key, f"the aborted record at offset {record.offset} has a receipt")
        facts = (batch["index"], batch["leaf"], batch["count"], batch["root"])
        if self._batches.setdefault((tree_of(head), record.offset), facts) != facts:
            self.wrong("RE3", key, f"two receipts of offset {record.offset} name different batches")

    def consistency(self, proof: ProofDocument, earlier: ProofDocument) -> None:
        """Check a proof that was asked for from an earlier head."""
        self.head(head := proof["head"])
        if tree_of(head) != tree_of(earlier):
            return
        if proof["root"] != earlier["root"]:
            self.wrong("RE3", tree_of(head)[0], f"size {head['size']} does not extend size {earlier['size']}")
            return
        with self._verifying():
            verify_consistency(proof, earlier, self.keys)
        self._ledger.count("consistency proofs")

    def finish(self) -> None:
        """Check what the brokers have reported."""
        for name in (BROKEN, DIFFER, CHANGED):
            for key, fields in self._reports(name):
                self.wrong("RE5", key, f"a broker reports `{name}`: {fields}")
        self._ledger.count("RE5")

    def _check_growth(self) -> None:
        """Check that no tree has grown beyond the highest high watermark of its partition (RE6)."""
        services = (services_of(node.context)["receipts"] for node in map(node_on, self._world.hosts) if node)
        # A keeper maintains the tree of one replica.
        keepers = [
            partition_tree.keeper
            for service in services
            if service
            for partition_tree in service.trees.values()
        ]
        for keeper in keepers:
            key = keeper.log.directory
            self._committed[key] = max(self._committed.get(key, 0), keeper.partition.high_watermark)
        previous_ends = self._ends
        self._ends = {keeper.tree: keeper.tree.end for keeper in keepers if keeper.tree}
        for tree, end in self._ends.items():
            if end > previous_ends.get(tree, end):
                self._ledger.count("RE6")
                key = tree.layout.directory
                if end > self._committed[key]:
                    self.wrong("RE6", key, f"a tree ends at {end}, and the commits at {self._committed[key]}")

    def _is_at(self, key: str, offset: int, hashed: str) -> None:
        """Record the hash of the record at an offset, and check that the offset has had no other (RE2)."""
        if self._records.setdefault((key, offset), hashed) != hashed:
            self.wrong("RE2", key, f"offset {offset} has two different records")
        self._ledger.count("RE2")

    def _reports(self, name: str) -> list[tuple[str, dict[str, object]]]:
        """Return the partition and the fields of each log message with this name, from all processes so far."""
        self._processes |= dict.fromkeys(host.process for host in self._world.hosts if host.process)
        notes = (note for process in self._processes for note in process.notes)
        return [(str(note.fields["log"]), note.fields) for note in notes if note.name == name]

    @contextmanager
    def _verifying(self) -> Iterator[None]:
        try:
            yield
        except InvalidProof as error:
            raise Violation("RE1", str(error)) from error
        self._ledger.count("RE1")


def tree_of(head: ProofDocument) -> TreeName:
    """Name the tree of a head."""
    return f"{head['topic']}-{head['partition']}", head["start"]


def _hash_of(record: Record) -> str:
    assert record.timestamp is not None
    return record_hash(record.offset, record.timestamp, record.key, record.value, record.headers).hex()
