"""A broker's private key stays out of its flight recording, which still replays."""

from rafka.client import Producer
from rafka.core.recording.format import read_header
from tests.cli.command import CommandLine
from tests.cli.process import Running, rafka, until


def test_a_recording_is_encrypted_before_it_holds_the_key(tmp_path):
    data, flight = tmp_path / "data", tmp_path / "flight"
    broker = Running(data, "--record", flight, "--driver", "trio")
    try:
        cli = CommandLine(broker.bootstrap)
        cli("topic create t -c receipts=on")
        with Producer(broker.bootstrap) as producer:
            for _ in range(2):
                producer.send("t", bytes(300_000))  # more than the loop hashes itself
                producer.flush()
        assert cli.json("receipt t 0 0")["batch"]["count"] == 1
        until(lambda: any(flight.glob("0*")), "the recording goes on")
        assert cli.json("receipt t 0 1")["head"]["size"] == 2
    finally:
        broker.stop()
    secret = (data / "receipts.key").read_bytes().strip()
    segments = [path.read_bytes() for path in flight.glob("0*")]
    assert all(read_header(memoryview(one))[0].secrets for one in segments)
    assert not any(secret in one or bytes.fromhex(secret.decode()) in one for one in segments)
    replay = rafka("replay", flight)
    assert replay.returncode == 0, replay.stdout + replay.stderr
