"""`rafka streams` as processes, against a real broker."""

import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections import Counter

import pytest
from click.testing import CliRunner

from rafka import testing
from rafka.cli.streams import commands
from rafka.client import Admin
from rafka.core.errors import RafkaError
from rafka.streams.runtime import workers
from rafka.streams.runtime.loading import load_topology
from tests.cli.command import in_process
from tests.cli.process import Background, rafka, until

APP = """
from rafka.streams import stream

def words(line):
    if line == "poison":
        raise KeyError(line)
    return line.split()

topology = stream("lines", "text").flat_map(words).key_by(str.lower).count(name="counts").to("counts")
"""


@pytest.fixture
def app(tmp_path):
    (tmp_path / "counting.py").write_text(APP)
    return tmp_path / "counting.py"


@pytest.fixture
def broker():
    settings = {"group.streams.assignment.interval.ms": 0, "group.streams.heartbeat.interval.ms": 400}
    with testing.broker(topics={"lines": 4, "counts": 4}, settings=settings) as running:
        yield running


class Load(threading.Thread):
    """Writes lines until it is ended."""

    def __init__(self, broker):
        super().__init__(daemon=True)
        self.broker, self.ended, self.counts = broker, threading.Event(), Counter()
        self.start()

    def run(self):
        while not self.ended.wait(0.2):
            lines = [f"w{(self.counts.total() + at) % 23} w{at}" for at in range(8)]
            self.broker.produce("lines", *lines)
            self.counts.update(" ".join(lines).split())


@pytest.mark.long
def test_one_four_and_one_workers_under_load_count_exactly_once_though_one_is_killed(broker, app):
    run, log = ["streams", "run", f"{app}:topology", "--state-dir", app.parent / "state"], app.parent / "log"

    def committed():
        time.sleep(0.05)  # the broker runs in this process, and each question takes its time from the workers
        return admin.group_offsets("counting")

    def shares():
        members = admin.describe_group("counting").members if committed() else []
        return sorted(len(member.partitions) for member in members)

    def goes_on():
        before = committed()
        until(
            lambda: sum(offset > before.get(at, 0) for at, offset in committed().items()) == 8,
            "all tasks commit",
        )

    load = Load(broker)
    with Admin(broker.bootstrap) as admin, Background(broker, *run) as first, log.open("w") as file:
        try:
            until(lambda: shares() == [8], "one has all")
            with Background(broker, *run, "--workers", "3", stderr=file, stdout=subprocess.DEVNULL) as others:
                until(lambda: shares() == [2] * 4, "four share")
                goes_on()
                os.kill(int(re.search(r"worker 2 is process (\d+)", log.read_text())[1]), signal.SIGKILL)
                again = re.compile("worker 2 has ended with -9.*worker 2: running", re.DOTALL)
                until(lambda: again.search(log.read_text()), "it is back, and would leave the group")
                goes_on()
                others.terminate()
                assert others.wait(60) == 0, log.read_text()
            until(lambda: shares() == [8], "one has all again")
            goes_on()
        finally:
            load.ended.set()
            load.join()
        broker.wait_for("counts", load.counts.total(), timeout_s=30)
        first.send_signal(signal.SIGINT)
        assert first.wait(60) == 0
    found = sorted(
        ((key.decode(), int(value)) for key, value in broker.records("counts")), key=lambda pair: pair[0]
    )
    assert found == [(word, count + 1) for word in sorted(load.counts) for count in range(load.counts[word])]


def test_a_failing_function_stops_all_workers_with_its_record_and_traceback_and_a_reset_follows(broker, app):
    broker.produce("lines", "poison", partition=3)
    where = ["-b", broker.bootstrap, "--state-dir", app.parent / "state"]
    done = rafka("streams", "run", app, "--workers", 2, *where)
    assert done.returncode == 1
    assert "Error: The record at offset 0 of lines, partition 3, failed: KeyError: 'poison'" in done.stderr
    assert re.search(
        r'Traceback.*\n  File ".*counting.py", line 6, in words\n    raise KeyError\(line\)\nKeyError',
        done.stderr,
    )
    done = rafka("streams", "reset", app, "--execute", "--json", *where)
    assert json.loads(done.stdout)["topics"] == ["counting-counts-changelog", "counting-counts-repartition"]
    assert list((app.parent / "state/counting").iterdir()) == []


@pytest.mark.parametrize(
    ("name", "text", "target", "words"),
    [
        ("some.py", APP, "other.py:topology", "no such file"),
        ("some.py", APP, "some.py:topologie", "some has topology"),
        ("some.py", APP, "some.py:words", "is a function, not a topology"),
        ("some.py", "\n1 / 0", "some.py", 'some.py", line 2'),
        ("json.py", APP, "json.py", "rename the file"),
    ],
)
def test_a_target_that_is_no_topology_is_explained(tmp_path, monkeypatch, name, text, target, words):
    (tmp_path / name).write_text(text)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(sys.modules, "some", None)
    del sys.modules["some"]
    with pytest.raises(RafkaError, match=words):
        load_topology(target)


def test_only_a_setting_that_is_a_number_is_read_as_one(monkeypatch):
    given = {}
    monkeypatch.setattr(commands, "_load", lambda *_: (None, "app"))
    monkeypatch.setattr(workers, "log_to_stderr", lambda: None)
    monkeypatch.setattr(workers, "run_workers", lambda *_, **options: given.update(options))
    pairs = ["sasl.password=0123", "commit.interval.ms=5", "request_timeout_ms=7"]
    assert CliRunner().invoke(commands.run, ["app.py", *(f"--set={pair}" for pair in pairs)]).exit_code == 0
    assert (given["sasl_password"], given["commit_interval_ms"], given["request_timeout_ms"]) == (
        "0123",
        5,
        7,
    )
    refused = CliRunner().invoke(commands.run, ["app.py", "--set=bootstrap.servers=there:1"])
    assert (refused.exit_code, "has an option of its own" in refused.output) == (2, True)


def test_only_an_error_in_the_applications_name_points_to_the_option(app):
    def error_of(file, *words):
        return in_process("streams", "describe", f"{file}:topology", *words).stderr

    for name in "no spaces", "n" * 240:
        assert error_of(app, "--name", name).endswith("; see --name\n")
    (unnamed := app.with_name("unnamed.py")).write_text(
        "from rafka.streams import stream\nlines = stream('lines')\n"
        "topology = lines.count().to('some') + lines.count().to('others')"
    )
    assert error_of(unnamed).endswith("before to('others')\n")
