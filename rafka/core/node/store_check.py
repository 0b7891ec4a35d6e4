"""Checks that a broker's object store is the one in which its cluster keeps a folder.

Equal URLs do not prove that: a path may be a different directory on each node, or a mount point without its volume.
So the cluster stores a *mark*, an object with a random name (`store/owners.py`), and records that name in its metadata.

    the metadata has no mark ──▶ store one, and propose it ──▶ the controller records the first proposal
    the metadata has a mark  ──▶ look for the object, at the start and then once a minute

A broker never stores the recorded mark again. It can only get into another store by being copied there, together
with the cluster's other objects.
"""

from typing import Final

from rafka.core.api.incremental_alter_configs_request import IncrementalAlterConfigsRequest
from rafka.core.effects import GetObject, ListObjects, PutObject
from rafka.core.events import Failed, Listed, PeerEvent
from rafka.core.metadata.capabilities import STORE_IDENTITIES, is_available
from rafka.core.metadata.configs.store_marks import NONCE_BYTES, mark_nonce, mark_proposal
from rafka.core.metadata.nodes.releases import is_below_previous, release_level
from rafka.core.node.context import NodeContext
from rafka.core.script import Script, run
from rafka.core.shape import mutable
from rafka.core.store.failures import StoreFailure, backoff_ns, failure_of
from rafka.core.store.owners import FolderOwner, marks_of
from rafka.core.time_units import SECOND
from rafka.core.types import MonoNs, Now

RECHECK_NS: Final = 60 * SECOND
HEAD_START_NS: Final = 2 * SECOND
"""In an upgraded cluster, a broker that sees none of the cluster's objects lets the others mark the store first."""


@mutable(repr=False)
class StoreCheck:
    """One broker's check of one folder. It has at most one request to the store in flight."""

    node: NodeContext
    setting: str
    """The name of the setting with the store's URL."""
    remedy: str
    """What an operator must do if the other store is wanted."""
    problem: str = ""
    """A sentence for the operator while the store is known to lack the mark; otherwise empty."""
    _folder: str = ""
    """The folder that is checked; empty while there is nothing to check."""
    _nonce: str = ""
    """The nonce of the mark that the metadata has; empty if it has none."""
    _own_nonce: str = ""
    """The nonce of the mark that this broker has stored, and proposes."""
    _is_confirmed: bool = False
    _mark_at: int = 0
    """The monotonic time before which a folder that looks empty is not marked."""
    _failures: int = 0
    _last_failure: str = ""
    _is_busy: bool = False

    def refusal(self) -> str:
        """Return why nothing may be stored in the folder now; empty if the store is the right one."""
        if self._is_confirmed or not self._folder:
            return ""
        return self.problem or self._last_failure or "the store is still being checked"

    def follow(self, folder: str, now: Now) -> None:
        """Check a folder against the present metadata from now on. The folder "" ends all checks."""
        image = self.node.image
        nonce = mark_nonce(image, folder)
        # A mark that the controller refuses would keep this broker from storing anything.
        if folder and not nonce and (is_below_previous(image) or not is_available(STORE_IDENTITIES, image)):
            folder = ""
        if (folder, nonce) == (self._folder, self._nonce):
            return
        self._is_confirmed = bool(nonce) and (folder, nonce) == (self._folder, self._own_nonce)
        self._folder, self._nonce = folder, nonce
        self._own_nonce = self._last_failure = self.problem = ""
        self._failures = 0
        is_upgraded = bool(release_level(image))
        self._mark_at = now.mono + (HEAD_START_NS if is_upgraded else 0)
        self._step(now)

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Ignore the controller's response: the proposal is repeated until the metadata has a mark."""

    def _step(self, now: Now) -> None:
        if self._is_busy or not self._folder:
            return
        self._is_busy = True
        run(self._look() if self._nonce else self._mark(now), self.node.out, self._stepped)

    def _stepped(self, subject: tuple[str, str], now: Now) -> None:
        """Schedule the next step. `subject` has the folder and the nonce for which the last step began."""
        self._is_busy = False
        if subject != (self._folder, self._nonce):
            self._step(now)
            return
        self._failures = 0 if self._is_confirmed else self._failures + 1
        pause_ns = RECHECK_NS if self._is_confirmed else backoff_ns(self._failures)
        self.node.out.alarms.set(self._step, MonoNs(now.mono + pause_ns))

    def _look(self) -> Script[tuple[str, str]]:
        """Look for the recorded mark. A store that fails to answer leaves the last result in force."""
        subject = self._folder, self._nonce
        name = f"{marks_of(self._folder)}/{self._nonce}"
        answer = yield GetObject(name, 0, 1)
        if subject != (self._folder, self._nonce):
            return subject
        if failure_of(answer) is StoreFailure.NOT_FOUND:
            self._report_missing(name)
        elif isinstance(answer, Failed):
            self._last_failure = answer.text
        else:
            if self.problem:
                self.node.out.note("info", "object store recognised", folder=self._folder)
            self._is_confirmed = True
            self.problem = ""
        return subject

    def _report_missing(self, name: str) -> None:
        problem = (
            f"{self.setting} names another store than the one that this cluster has been using, since it lacks "
            f"{name}: correct the setting, mount the volume, or {self.remedy}"
        )
        if not self.problem:
            self.node.out.note("error", "wrong object store", reason=problem)
        self._is_confirmed = False
        self.problem = problem

    def _mark(self, now: Now) -> Script[tuple[str, str]]:
        """Store a mark unless that is done, and propose it."""
        node, folder = self.node, self._folder
        subject = folder, ""
        if now.mono < self._mark_at:
            listing = yield ListObjects(folder)
            if not (isinstance(listing, Listed) and listing.entries):
                return subject
        nonce = self._own_nonce
        if not nonce:
            nonce = node.entropy.bytes(NONCE_BYTES).hex()
            owner = FolderOwner(node.control.quorum.config.cluster_id, now.wall)
            answer = yield PutObject(f"{marks_of(folder)}/{nonce}", [owner.encode()])
            if isinstance(answer, Failed):
                self._last_failure = answer.text
                return subject
        if subject == (self._folder, self._nonce):
            self._own_nonce = nonce
            self._last_failure = "the controller has yet to record which store the cluster uses"
            request = IncrementalAlterConfigsRequest(resources=[mark_proposal(folder, nonce)])
            node.brokers.send(self, node.image.node_id, request)
        return subject
