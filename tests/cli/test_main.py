import json
import os
import signal
import subprocess
import sys
import tomllib
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from rafka.cli.command_table import COMMANDS, GROUPS
from rafka.cli.main import VERSION, rafka
from tests.cli.process import ENVIRONMENT, Background

ROOT = Path(__file__).parents[2]


def rafka_process(*arguments):
    return subprocess.run(
        [sys.executable, "-m", "rafka", *arguments],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def imported_by(statement):
    program = f"import sys\n{statement}\nprint('\\n'.join(sys.modules))"
    run = subprocess.run(
        [sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, timeout=60, check=True
    )
    return {name.split(".")[0] for name in run.stdout.split()} | set(run.stdout.split())


def test_the_version_is_the_packages():
    package = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
    assert package["project"]["version"] == VERSION
    run = rafka_process("--version")
    assert (run.returncode, run.stdout) == (0, f"rafka {VERSION}\n")


def test_help_lists_every_command_under_a_heading():
    answer = CliRunner().invoke(rafka, ["--help"])
    assert answer.exit_code == 0
    _usage, summary, _options, *groups, _examples = answer.output.split("\n\n")
    assert " ".join(summary.split()) == (
        "Rafka is a Kafka-compatible streaming platform in Python, from a broker inside a test to a replicated cluster."
    )
    assert [group.splitlines()[0] for group in groups] == [f"{heading}:" for heading in GROUPS]
    listed = [line.split()[0] for group in groups for line in group.splitlines()[1:]]
    assert listed == list(COMMANDS)


def test_help_imports_no_command():
    modules = imported_by(
        "from rafka.cli.main import rafka; rafka.get_help(rafka.make_context('rafka', ['run']))"
    )
    assert not modules & {f"rafka.cli.{entry.location.partition(':')[0]}" for entry in COMMANDS.values()}


@pytest.mark.parametrize("module", ["main", "node.run"])
def test_starting_imports_neither_trio_nor_rich_nor_the_other_commands(module):
    heavy = {"trio", "rich", "structlog", "cramjam", "zstandard", "rafka.cli.node.doctor", "rafka.client"}
    assert imported_by(f"import rafka.cli.{module}") & heavy == set()


def test_produce_starts_without_the_events_and_effects_of_a_broker():
    broker_modules = {"rafka.core.effects", "rafka.core.events"}
    assert imported_by("import rafka.cli.records.produce") & broker_modules == set()


def test_a_broker_starts_without_the_parts_that_a_first_record_does_not_need():
    parts = "coordinator.group.shard coordinator.transaction.shard share.partition log.compaction.cleaner"
    parts += " metadata.topics.admin metadata.write_errors metadata.find_coordinator api.join_group_response"
    unused = {f"rafka.core.{name}" for name in parts.split()}
    libraries = {"asyncio", "attrs", "cryptography", "hashlib", "logging", "pickle", "ssl", "subprocess"}
    statement = "import rafka.cli.node.run, rafka.cli.web.activation, rafka.io.broker"
    imported = imported_by(f"{statement}; rafka.cli.node.run.merge_sources(['env:'], (), print)")
    assert imported & (unused | libraries | {"pathlib", "rafka.io.kafka_directory"}) == set()
    # A start imports about 375 modules, at a quarter of a millisecond each. Twice as many mean that optional parts
    # are no longer imported at their first use.
    assert sum(name.startswith("rafka.") for name in imported) <= 750


def test_a_command_of_clients_imports_neither_the_broker_nor_attrs():
    heavy = {"attrs", "rafka.cli.node.run", "rafka.core.node"}
    assert imported_by("import rafka.cli.topic.commands, rafka.cli.broker.commands") & heavy == set()


@pytest.mark.parametrize("arguments", [["fly"], ["run", "--fly"], ["completion", "tcsh"]])
def test_a_wrong_question_exits_with_2_and_the_usage(arguments):
    run = rafka_process(*arguments)
    assert run.returncode == 2
    assert "Usage: rafka" in run.stderr
    assert run.stdout == ""


@pytest.mark.parametrize(
    "arguments, code, words",
    [
        (["topic", "list", "--json", "--bootstrap", "127.0.0.1:1"], 1, "cannot connect to 127.0.0.1:1"),
        (["consume", "orders", "--json", "--offset", "1"], 2, "--offset needs --partition"),
        (["topic", "lst", "--json"], 2, "No such command 'lst'"),
    ],
)
def test_json_output_includes_errors(arguments, code, words):
    run = rafka_process(*arguments)
    assert (run.returncode, run.stdout) == (code, "")
    assert words in json.loads(run.stderr)["error"]


@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
def test_no_standard_stream_is_needed(closed, tmp_path):
    """As some supervisors start what they start."""
    line = f'"$0" -m rafka doctor {closed}; echo $? > "$1"'
    subprocess.run(["sh", "-c", line, sys.executable, tmp_path / "code"], cwd=ROOT, timeout=60, check=True)
    assert (tmp_path / "code").read_text() == "0\n"


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="this system has no disk that is always full")
def test_output_that_a_full_disk_does_not_take_is_one_sentence():
    with Path("/dev/full").open("w") as full:
        line = [sys.executable, "-m", "rafka", "doctor"]
        run = subprocess.run(
            line, cwd=ROOT, stdout=full, stderr=subprocess.PIPE, text=True, timeout=60, check=False
        )
    assert (run.returncode, run.stderr) == (1, "Error: No space left on device\n")


def commands_of(group, name=""):
    ctx = click.Context(group)
    for one in group.list_commands(ctx):
        command = group.get_command(ctx, one)
        if isinstance(command, click.Group):
            yield from commands_of(command, f"{name}{one} ")
        else:
            yield f"{name}{one}", command


def test_every_command_that_answers_does_it_in_json_too():
    without = [
        name
        for name, command in commands_of(rafka)
        if "--json" not in [o for p in command.params for o in p.opts]
    ]
    assert without == [
        "completion",
        "connect run",
        "console",
        "http",
        "operator",
        "registry",
        "run",
        "slo probe",
        "streams run",
        "transform run",
        "up",
        "worker run",
    ]


@pytest.mark.parametrize(
    ("shell", "mark"), [("bash", "complete -o"), ("zsh", "#compdef rafka"), ("fish", "complete ")]
)
def test_completion_scripts_ask_rafka_itself(shell, mark):
    answer = CliRunner().invoke(rafka, ["completion", shell])
    assert answer.exit_code == 0
    assert mark in answer.output
    assert "_RAFKA_COMPLETE" in answer.output


def test_process_1_ends_at_sigterm_before_its_command_has_a_handler():
    """The kernel would drop the signal. Here it would kill the process, which gives another status than the handler."""
    program = (
        "import os, signal; from rafka.cli import main; os.getpid = lambda: 1;"
        "main.rafka.main = lambda **_: signal.raise_signal(signal.SIGTERM); main.main()"
    )
    assert subprocess.run([sys.executable, "-c", program], env=ENVIRONMENT, check=False).returncode == 143


def test_unbuffered_output_survives_ctrl_z(cli):
    value = b"x" * 500_000
    cli("topic create long")
    cli(f"produce long {value.decode()}")
    how = {"env": ENVIRONMENT | {"PYTHONUNBUFFERED": "1"}, "text": False, "bufsize": 0}
    with Background(cli, "consume", "long", "--from-beginning", "--max", "1", **how) as consumer:
        first = consumer.stdout.read(1)  # the rest exceeds the pipe, so the write has not ended
        consumer.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, consumer.pid, os.WSTOPPED)
        consumer.send_signal(signal.SIGCONT)
        assert len(first + consumer.stdout.readall()) == len(value + b"\n")
