"""A request to the own broker gets exactly one result, and its reply never leaves the node."""

import pytest

from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_groups_response import ListGroupsResponse
from rafka.core.effects import Reply
from rafka.core.events import Answered, Unanswered
from rafka.core.node.broker_client import LOCAL_TIMEOUT_MS
from tests.core.node.world import World


class Results(list):
    def answered(self, event, now):
        self.append((type(event), event.token))


@pytest.mark.parametrize(("node_id", "kind"), [(1, Answered), (2, Unanswered), (-1, Unanswered)])
def test_the_result_comes_in_the_same_turn_but_not_during_the_call(node_id, kind):
    world, results = World(), Results()
    token = world.node.brokers.send(results, node_id, ListGroupsRequest())
    assert results == []
    world.node.tick(world.now)
    assert (results, world.node.drain(), world.node.brokers.is_busy) == ([(kind, token)], [], False)


def test_a_reply_after_the_timeout_is_dropped():
    world, results, held = World(), Results(), []
    world.node.router.routes[ListGroupsRequest.API_KEY] = (), lambda event, *_: held.append(event)
    token = world.node.brokers.send(results, 1, ListGroupsRequest())
    world.wait(LOCAL_TIMEOUT_MS)
    world.node.out.effects.append(Reply(held[0].conn, held[0].correlation, ListGroupsResponse()))
    assert (world.node.drain(), world.node.brokers.is_busy) == ([], False)
    world.run()
    assert results == [(Unanswered, token)]
