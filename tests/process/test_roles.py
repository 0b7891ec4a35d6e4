"""A controller and brokers as separate processes: their output, and their responses to misdirected requests."""

from tests.cli.command import in_process
from tests.cli.members import Members


def test_a_controller_and_two_brokers_are_one_cluster(tmp_path):
    with Members(tmp_path) as members:
        controller = members.add(1, "controller", "--standalone")
        brokers = [members.add(number, "broker") for number in (11, 12)]
        members.serve()
        assert f"Rafka is ready: bootstrap.controllers={controller.address}\n" in controller.said
        assert f"Rafka is ready: bootstrap.servers={brokers[0].address}\n" in brokers[0].said
        at = ["--bootstrap", brokers[1].address]
        made = in_process("topic", "create", "t", "--partitions", 2, "--replication-factor", 2, *at)
        assert made.returncode == 0, made.stderr
        assert in_process("produce", "t", "a", "b", *at).returncode == 0
        asked = in_process("topic", "list", "--bootstrap", controller.address)
        assert asked.returncode == 1
        assert asked.stderr == "Error: this is a controller, which answers no Metadata: dial a broker\n"
        assert brokers[0].stop() == 0
        read = in_process("consume", "t", "--from-beginning", "--max", 2, *at)
        assert sorted(read.stdout.split()) == ["a", "b"], read.stderr
        assert brokers[1].stop() == 0
        assert controller.stop() == 0
