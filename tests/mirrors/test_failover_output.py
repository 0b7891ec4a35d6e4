"""What `rafka mirror failover` and `rejoin` print, between two real brokers."""

from rafka import testing
from rafka.client import Admin, Producer
from tests.cli.command import CommandLine
from tests.clients.support import until


def wait_for_point(standby):
    until(lambda: standby.json("mirror describe east")["point_age_seconds"] is not None, "a point is copied")


def test_a_failover_names_the_age_of_the_copy_and_the_groups_that_may_repeat_work():
    with testing.broker(topics={"orders": 1}) as east, testing.broker() as west:
        standby = CommandLine(west.bootstrap)
        east.produce("orders", "a", "b")
        with Admin(east.bootstrap) as admin:
            admin.alter_group_offsets("behind", {("orders", 0): 1})
            admin.alter_group_offsets("level", {("orders", 0): 2})
        standby(f"mirror create east --from {east.bootstrap} --set consistent.interval.ms=200")
        until(lambda: west.committed("level") == {("orders", 0): 2}, "one group has followed")
        until(lambda: west.committed("behind"), "the other group has followed")
        wait_for_point(standby)
        assert "omit --topic" in standby("mirror failover east --consistent --topic orders", 2).stderr

        drill = standby.json("mirror failover east --drill")
        assert (drill["drill"], drill["groups_that_may_repeat"]) == (True, ["behind"])
        assert drill["lag_seconds"] is not None
        assert "following the source again: orders" in standby("mirror rejoin east").stdout

        wait_for_point(standby)
        consistent = standby("mirror failover east --drill --consistent").stdout
        assert "as of the consistent point" in consistent
        assert "known to be complete" not in consistent
        standby("mirror rejoin east")

        wait_for_point(standby)
        failover = standby("mirror failover east")
        assert "the copy was last known to be complete" in failover.stdout
        assert "even in transactions: behind" in failover.stderr


def test_topics_with_transactions_go_back_to_the_consistent_point_unless_the_newest_records_are_asked_for():
    with testing.broker(topics={"debits": 1, "credits": 1}) as east, testing.broker() as west:
        standby = CommandLine(west.bootstrap)

        def await_transfers(cluster, count):
            until(
                lambda: len(cluster.records("debits")) == len(cluster.records("credits")) == count,
                "the transfers are committed",
            )

        with Producer(east.bootstrap, transactional_id="bank") as producer:

            def transfer(amount):
                with producer.transaction():
                    producer.send("debits", amount)
                    producer.send("credits", amount)

            transfer(b"1")
            await_transfers(east, 1)
            standby(f"mirror create east --from {east.bootstrap} --set consistent.interval.ms=600000")
            until(lambda: standby.json("mirror describe east")["point_age_seconds"] is not None, "a point")
            transfer(b"2")
            await_transfers(west, 2)

        assert "not both" in standby("mirror failover east --consistent --newest", 2).stderr
        assert "--newest" in standby("mirror failover east --topic debits", 1).stderr
        assert "consistent point" not in standby("mirror failover east --newest --dry-run").stdout
        assert "consistent point" in standby("mirror failover east --dry-run").stdout
        assert standby.json("mirror failover east")["saved"] == {
            "credits.unmirrored": 1,
            "debits.unmirrored": 1,
        }
        assert west.records("debits") == east.records("debits")[:1]
