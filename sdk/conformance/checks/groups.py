"""Members of consumer groups and share groups."""

from collections.abc import Sequence
from typing import Final

from sdk.conformance.expectations import require, require_equal, rounds
from sdk.conformance.kit import Kit, refused
from sdk.conformance.records import Record, numbered, stored
from sdk.conformance.scripted import Command, ScriptedBroker

LOG: Final = stored(numbered(6))


class _Coordinator:
    """A script for a consumer group whose partitions all have the records of `log`. A check sends the assignments."""

    def __init__(self, positions: dict[str, str]) -> None:
        self.log: Sequence[Record | str] = LOG[:4]
        self.positions = positions
        self.assignment = "(orders/0)"
        self.joins: list[Command] = []
        self.idles: list[Command] = []
        self.confirmed: list[str] = []

    def __call__(self, broker: ScriptedBroker) -> None:
        for command in broker.commands("JOIN", "CONFIRM", "POSITION", "STORE", "IDLE"):
            match [command.name, *command.words]:
                case ["JOIN", "billing", "(orders)", *_]:
                    self.joins.append(command)
                    command.data(f"ASSIGNED {len(self.joins)} {self.assignment}")
                case ["CONFIRM", tag, generation] if any(tag == join.tag for join in self.joins):
                    self.confirmed.append(generation)
                    command.complete()
                case ["POSITION", partition, "billing"]:
                    command.complete(f"OK [POSITION {self.positions.get(partition, 'NIL')}]")
                case ["STORE", partition, "billing", position]:
                    require(
                        command.peer is self.joins[-1].peer, "a STORE is not on the connection of the JOIN"
                    )
                    self.positions[partition] = position
                    command.complete()
                case ["IDLE", _, position, *_]:
                    offset = int(position.partition("@")[0])
                    require_equal(position, LOG[offset - 1].position if offset else "0", "the position")
                    self.idles.append(command)
                    command.data(f"READY {offset}")
                    command.push(self.log[offset:])
                case _:
                    require(False, f"the coordinator did not expect `{command}`")


def check_a_member_reads_from_the_stored_position_and_stores_what_is_taken(kit: Kit) -> None:
    group = _Coordinator({"orders/0": LOG[0].position})
    coordinator = kit.broker(group)

    def other_broker(broker: ScriptedBroker) -> None:
        for command in broker.commands("JOIN", "POSITION", "STORE", "IDLE"):
            command.complete(coordinator.referral)

    reader = kit.client(other_broker).join("billing")
    require_equal(reader.take(2), [record.as_received() for record in LOG[1:3]], "the records")
    reader.store()
    require_equal(group.positions, {"orders/0": LOG[2].position}, "the stored positions")
    reader.close()
    join = group.joins[-1]
    coordinator.wait(lambda: join.is_complete or join.peer.has_left, "the member to leave")


def check_a_member_reports_deleted_records_and_stores_the_position_after_them(kit: Kit) -> None:
    group = _Coordinator({"orders/0": LOG[0].position})
    group.log = [LOG[0], "VANISHED 1 2 DELETED", LOG[3]]
    coordinator = kit.broker(group)

    def other_broker(broker: ScriptedBroker) -> None:
        for command in broker.commands("JOIN", "POSITION", "STORE", "IDLE"):
            command.complete(coordinator.referral)

    reader = kit.client(other_broker).join("billing")
    with refused("a member that retention has overtaken", "DELETED"):
        reader.take(1)
    coordinator.wait(lambda: group.positions == {"orders/0": "3"}, "the position after the deleted records")
    require_equal(reader.take(1), [LOG[3].as_received()], "the records after the error")


def check_a_member_gives_up_a_partition(kit: Kit) -> None:
    group = _Coordinator({})
    reader = kit.client(group).join("billing")
    require_equal(reader.take(4), [record.as_received() for record in LOG[:4]], "the records")
    reader.store()
    group.joins[-1].data("ASSIGNED 7 ()")
    for _ in rounds("CONFIRM"):
        if "7" in group.confirmed:
            break
        require_equal(reader.take(1, wait=20), [], "the records while the member confirms")
    group.idles[0].push(LOG[4:])  # as if they had been on their way
    group.joins[-1].data("ASSIGNED 8 (orders/1)")
    expected = [record.as_received(partition=1) for record in LOG[:4]]
    require_equal(reader.take(4), expected, "the records after the change")
    reader.store()
    require_equal(group.positions, dict.fromkeys(("orders/0", "orders/1"), LOG[3].position), "the positions")


def check_a_member_joins_again(kit: Kit) -> None:
    group = _Coordinator({})
    group.log = LOG[:1]
    reader = kit.client(group).join("billing")
    require_equal(reader.take(1), [LOG[0].as_received()], "the records")
    # Each time another member has read on meanwhile, so the member's own position is out of date.
    group.log, group.positions["orders/0"] = LOG[:3], LOG[1].position
    group.joins[-1].complete("NO [FENCED] the member was too slow")
    require_equal(reader.take(1), [LOG[2].as_received()], "the records after FENCED")
    group.log, group.positions["orders/0"] = LOG[:5], LOG[3].position
    group.joins[-1].peer.cut()
    require_equal(reader.take(1), [LOG[4].as_received()], "the records after a cut")
    members = [join.option("MEMBER") for join in group.joins]
    require(members[0] and members[0] == members[-1], f"the JOINs do not have one MEMBER id: {members}")


def check_a_share_member_settles_each_record(kit: Kit) -> None:
    delivered = [LOG[3], LOG[0], LOG[5], LOG[1]]

    def leader_script(broker: ScriptedBroker) -> None:
        idle = broker.expect("IDLE orders/0")
        require_equal(idle.option("SHARE"), ["workers"], "the group of the IDLE")
        idle.data("READY NIL")
        idle.push(record.as_line() + b" %d" % (index + 1) for index, record in enumerate(delivered))
        for beginning, record, completion in (
            (f"EXTEND {idle.tag}", LOG[3], "OK"),
            (f"ACK {idle.tag}", LOG[3], "OK"),
            (f"NACK {idle.tag}", LOG[0], "OK"),
            (f"NACK {idle.tag} REJECT", LOG[5], "OK"),
            (f"ACK {idle.tag}", LOG[1], "NO [NOTHELD] the lock has expired"),
        ):
            command = broker.expect(f"{beginning} {record.hash}")
            require(command.peer is idle.peer, f"`{command}` is not on the connection of the IDLE")
            command.complete(completion)

    leader = kit.broker(leader_script)

    def coordinator_script(broker: ScriptedBroker) -> None:
        join = broker.expect("JOIN workers (orders)")
        require(join.option("SHARE") is not None, f"the JOIN lacks SHARE: `{join}`")
        join.data("ASSIGNED 1 (orders/0)")
        for command in broker.commands("IDLE"):
            command.complete(leader.referral)

    reader = kit.client(coordinator_script).join("workers", share=True)
    records = reader.take(4)
    expected = [{**record.as_received(), "deliveries": index + 1} for index, record in enumerate(delivered)]
    require_equal(records, expected, "the records")
    for action, index in (("extend", 0), ("ack", 0), ("nack", 1), ("reject", 2)):
        reader.settle(action, records[index])
    with refused("a record whose lock has expired", "NOTHELD"):
        reader.settle("ack", records[3])
