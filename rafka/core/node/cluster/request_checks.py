"""The checks that a request passes on a cluster node before its handler, and the handler of Envelope.

A single node has none of them, and does not import this module. Source: KIP-590, KIP-919.
"""

from rafka.core.api.broker_heartbeat_request import BrokerHeartbeatRequest
from rafka.core.api.broker_registration_request import BrokerRegistrationRequest
from rafka.core.api.controller_registration_request import ControllerRegistrationRequest
from rafka.core.api.envelope_request import EnvelopeRequest
from rafka.core.api.envelope_response import EnvelopeResponse
from rafka.core.api_rules import DISCOVERY, FORWARDED, RULES, ApiRule, Family
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.quorum import BROKER, CONTROLLER
from rafka.core.effects import Close, Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.metadata.capabilities import forwarding_refusal
from rafka.core.metadata.configs.alter_configs import wrong_with_own_cordon
from rafka.core.node.cluster.envelope_sender import sender_of
from rafka.core.node.cluster.membership import ClusterMembership
from rafka.core.node.routing.forward_errors import unanswered
from rafka.core.node.routing.refusals import ErrorResults
from rafka.core.node.routing.router import CheckChain, Router
from rafka.core.shape import evolve, mutable
from rafka.core.types import Now

_FROM_RUNNING_NODES = ("BrokerHeartbeat", "BrokerRegistration", "ControllerRegistration")


@mutable
class ClusterChecks:
    """The request checks of one cluster node.

    Each check is a `RequestCheck`: it returns True if it has dealt with the request, and False to let it go on.
    """

    member: ClusterMembership
    router: Router

    def chain(self, local: CheckChain) -> CheckChain:
        """Return the checks in order, each with a test for the APIs that it applies to.

        `local` are further checks, which run on this node before a request is forwarded.
        """
        return (
            (self._close_if_isolated, lambda rule: rule.has(DISCOVERY)),
            (self._close_on_wrong_listener, lambda rule: len(rule.api.listeners) == 1),
            (self._notice_old_node, lambda rule: rule.api.name in _FROM_RUNNING_NODES),
            (self._track_liveness, lambda rule: rule.api.name in ("BrokerHeartbeat", "BrokerRegistration")),
            *local,
            (self._forward, self._is_forwarded),
            (self._refuse_unless_active, self._is_forwarded),
        )

    def handle_envelope(self, event: Requested, _client: ClientIdentity, now: Now) -> None:
        """Route the request inside an Envelope."""
        assert isinstance(event.body, EnvelopeRequest)
        sender = sender_of(event.body)
        if isinstance(sender, ErrorCode):
            self.member.out.effects.append(
                Reply(event.conn, event.correlation, EnvelopeResponse(error_code=sender))
            )
        elif (inner := self.member.forwarder.unwrap(event)) is not None:
            self.router.dispatch(inner, evolve(sender, client_id=inner.client_id), now)

    def _is_forwarded(self, rule: ApiRule) -> bool:
        """Without an authorizer, a node itself answers that ACLs are disabled."""
        is_disabled = rule.api.name.endswith("Acls") and not self.member.settings.authorization.is_enabled
        return rule.has(FORWARDED) and not is_disabled

    def _close_if_isolated(self, event: Requested, client: ClientIdentity, now: Now) -> bool:
        isolation = self.member.isolation
        return isolation is not None and isolation.sends_away(event, client, now)

    def _close_on_wrong_listener(self, event: Requested, client: ClientIdentity, _now: Now) -> bool:
        api = RULES[event.api_key].api
        role = CONTROLLER if client.listener.is_controller else BROKER
        if role in api.listeners or client.is_forwarded:
            return False
        reason = f"{api.name} is for the listeners of {api.listeners[0]}s"
        self.member.out.effects.append(Close(event.conn, reason))
        return True

    def _notice_old_node(self, event: Requested, _client: ClientIdentity, now: Now) -> bool:
        """Tell `OldNodes` who has sent a request. If this node must stop instead, the sender is spared the refusal."""
        body, old_nodes = event.body, self.member.old_nodes
        old_nodes.tick(now)  # a controller can become active and get a request in the same turn
        if isinstance(body, BrokerHeartbeatRequest):
            broker = self.member.quorum.image.brokers.get(body.broker_id)
            if broker is not None and broker.epoch == body.broker_epoch:
                old_nodes.heard(body.broker_id, broker.features)
        else:
            assert isinstance(body, BrokerRegistrationRequest | ControllerRegistrationRequest)
            node_id = body.broker_id if isinstance(body, BrokerRegistrationRequest) else body.controller_id
            old_nodes.heard(
                node_id, {f.name: (f.min_supported_version, f.max_supported_version) for f in body.features}
            )
        if old_nodes.fatal_error is None:
            return False
        self.member.out.effects.append(Close(event.conn, "this node is stopping"))
        return True

    def _track_liveness(self, event: Requested, _client: ClientIdentity, now: Now) -> bool:
        """Record a broker's sign of life. The request always continues."""
        member, body = self.member, event.body
        if isinstance(body, BrokerHeartbeatRequest):
            member.liveness.heard(event.conn, (body.broker_id, body.broker_epoch))
            if not member.is_broker and member.controller.is_active:
                member.compare_controller_clock(now)
        elif isinstance(body, BrokerRegistrationRequest):
            member.liveness.registers(body, now)
        return False

    def _forward(self, event: Requested, client: ClientIdentity, now: Now) -> bool:
        """Forward a request from a broker listener, after the validations that only this broker can make."""
        if client.is_forwarded or client.listener.is_controller:
            return False
        image, leader_id = self.member.quorum.image, self.member.quorum.leader_id
        problem = wrong_with_own_cordon(event.body, image) or forwarding_refusal(event, image, leader_id)
        if problem is None:
            self.member.forwarder.forward(event, client, now)
            return True
        refusal = ErrorResults(event.api_key, event.api_version, problem.code, problem.message).response(
            event.body
        )
        self.member.out.effects.append(Reply(event.conn, event.correlation, refusal))
        return True

    def _refuse_unless_active(self, event: Requested, client: ClientIdentity, _now: Now) -> bool:
        """Answer NOT_CONTROLLER on a standby controller. The quorum answers its own direct requests in any role."""
        is_for_quorum = RULES[event.api_key].family is Family.QUORUM_ADMIN and not client.is_forwarded
        if self.member.controller.is_active or is_for_quorum:
            return False
        refusal = unanswered(event.api_key, event.api_version, event.body, ErrorCode.NOT_CONTROLLER)
        self.member.out.effects.append(Reply(event.conn, event.correlation, refusal))
        return True
