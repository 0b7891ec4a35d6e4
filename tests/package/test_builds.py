"""The compiled build beside the pure one. cibuildwheel runs this file alone, so it imports nothing from tests."""

import json
import os
import subprocess
import sys
from array import array
from bisect import bisect_left, bisect_right
from importlib import import_module
from types import BuiltinFunctionType

import pytest
from confluent_kafka import Producer

from rafka.compiled import FINDER

pytestmark = [
    pytest.mark.timeout(600),
    pytest.mark.skipif(os.environ.get("RAFKA_PURE") != "0", reason="`make test-fast` compares the builds"),
]
RAFKA = [sys.executable, "-m", "rafka"]


@pytest.fixture(autouse=True)
def elsewhere(tmp_path, monkeypatch):
    assert FINDER.build == "compiled", FINDER.reason
    monkeypatch.chdir(tmp_path)


def rafka(words, pure="0", lines=""):
    environment = os.environ | {"RAFKA_PURE": pure}
    done = subprocess.run(
        [*RAFKA, *words.split()], env=environment, input=lines, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done


def test_version_and_doctor_name_the_build():
    compiled, pure = rafka("--version"), rafka("--version", pure="1")
    assert compiled.stdout == pure.stdout
    assert compiled.stderr.startswith("build: compiled\n")
    assert pure.stderr == "build: pure (RAFKA_PURE is set)\nC module: not in use (RAFKA_PURE is set)\n"
    assert [json.loads(rafka("doctor --json", pure).stdout)["build"] for pure in "01"] == ["compiled", "pure"]


@pytest.mark.skipif(sys.platform == "win32", reason="the C module is not built on Windows")
def test_the_compiled_build_has_the_c_module_and_keeps_it_when_interpreted(monkeypatch):
    assert rafka("--version").stderr == "build: compiled\nC module: in use\n"
    assert isinstance(import_module("rafka.core.record.validate").count_items, BuiltinFunctionType)
    monkeypatch.setenv("RAFKA_INTERPRETED", "1")
    assert rafka("--version").stderr == "build: pure (RAFKA_INTERPRETED is set)\nC module: in use\n"


def test_pytest_imports_the_compiled_modules_too():
    assert [name for name in FINDER.modules if import_module(name).__file__.endswith(".py")] == []


@pytest.mark.long
def test_every_compiled_module_can_be_the_first_import():
    for name in sorted(FINDER.modules):
        code = f"import {name} as module; assert not module.__file__.endswith('.py')"
        subprocess.run([sys.executable, "-W", "error", "-c", code], check=True)


@pytest.mark.long_cases("protocol-1-1", "share-1-2")
@pytest.mark.parametrize(
    ("profile", "nodes", "seeds"),
    [("default", 1, 8), ("default", 3, 3), ("protocol", 1, 1), ("transactions", 1, 2), ("share", 1, 2)],
)
def test_a_seed_has_the_same_trace_hash_on_both_builds(profile, nodes, seeds):
    code = (
        "from rafka.sim.profile import profile_of, with_nodes\n"
        "from rafka.sim.run import run\n"
        f"for seed in range(1, {seeds} + 1):\n"
        f"    print(run(seed, with_nodes(profile_of({profile!r}), {nodes}), time_ms=700).trace_hash)"
    )
    compiled, pure = (
        subprocess.check_output([sys.executable, "-c", code], env=os.environ | {"RAFKA_PURE": pure}).split()
        for pure in "01"
    )
    assert compiled == pure
    assert len(set(compiled)) == seeds


@pytest.mark.parametrize(
    ("code", "items"),
    [("q", []), ("q", [-(2**63), -1, 5, 5, 2**63 - 1]), ("I", [0, 5, 5, 2**32 - 1]), ("H", [1, 5])],
)
def test_compiled_code_bisects_and_indexes_an_array_as_cpython_does(code, items):
    tail = import_module("rafka.core.log.read.tail").Tail()
    tail.offsets, tail.positions = array(code, items), array("q", range(len(items)))
    for number in [2**70, -(2**70), *(one + step for one in [0, *items] for step in (-1, 0, 1))]:
        assert tail.find(number) == bisect_right(items, number) - 1
        assert tail.position_of(number) == (bisect_left(items, number) if number in items else None)
    tail.offsets.append(0)  # no buffer is still exported


def test_a_compiled_class_has_no_field_that_its_source_has_no_slot_for():
    """A snapshot of a compiled broker names the fields, and is loaded by the pure build."""
    fields = {
        name: {
            key: [field for field in one.__mypyc_attrs__ if field != "__dict__"]
            for key, one in vars(import_module(name)).items()
            if isinstance(one, type) and hasattr(one, "__mypyc_attrs__")
        }
        for name in FINDER.modules - {"rafka._support"}
    }
    assert "Server" in fields["rafka.net.server"]
    code = (
        "import importlib, json, sys\n"
        "for name, classes in json.load(sys.stdin).items():\n"
        "    for key, fields in classes.items():\n"
        "        kind = getattr(importlib.import_module(name), key)\n"
        "        slots = {slot for base in kind.__mro__ for slot in getattr(base, '__slots__', ())}\n"
        "        assert kind.__dictoffset__ or slots >= set(fields), (kind, set(fields) - slots)"
    )
    pure = os.environ | {"RAFKA_PURE": "1"}
    subprocess.run([sys.executable, "-c", code], env=pure, input=json.dumps(fields), text=True, check=True)


def test_no_compiled_class_keeps_its_dict_in_the_place_of_its_weak_references():
    """The garbage collector would crash on an instance."""
    modules = map(import_module, FINDER.modules)
    classes = {one for module in modules for one in vars(module).values() if isinstance(one, type)}
    assert any(issubclass(one, Exception) for one in classes)
    assert [one for one in classes if one.__dictoffset__ == one.__weakrefoffset__ > 0] == []


def test_the_recording_of_a_compiled_broker_replays_from_a_snapshot():
    words = "run --listen 127.0.0.1:0 --record flight --record-bytes 2000000 --set group.initial.rebalance.delay.ms=0"
    lines = "".join(f"{number:01000}\n" for number in range(800))
    code = (
        "import rafka.cli.node.run as run; run.RECORD_BYTES_MIN = 0; from rafka.cli.main import main; main()"
    )
    with subprocess.Popen(
        [sys.executable, "-c", code, *words.split()], stdout=subprocess.PIPE, text=True
    ) as broker:
        try:
            address = broker.stdout.readline().strip().partition("=")[2]
            producer = Producer({"bootstrap.servers": address})
            for _ in range(4):  # more than the recording keeps
                # A snapshot holds the requests in flight, so a large burst would not fit into this small recording.
                for number, line in enumerate(lines.splitlines(), 1):
                    producer.produce("t", line)
                    if number % 20 == 0:
                        assert producer.flush(60) == 0
                assert rafka(f"consume t --group g --from-beginning --to-end -b {address}").stdout == lines
        finally:
            broker.terminate()
    replayed = json.loads(rafka("replay flight --json").stdout)
    assert replayed["first_turn"] > 1


def test_the_zoo_finds_a_bug_that_is_planted_in_a_compiled_module():
    assert "LO1" in rafka("sim zoo --only L21 --jobs 1").stdout
