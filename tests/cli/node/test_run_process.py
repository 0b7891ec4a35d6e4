"""`rafka run` as a process: what it prints, how it ends, and what it refuses to begin."""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys

import pytest

from tests.cli.command import in_process
from tests.cli.process import ENVIRONMENT, rafka, running
from tests.privileges import CAN_SWITCH, has_privileges


def tree(path):
    """Everything below a directory: names, and the contents of files."""
    return {str(p.relative_to(path)): p.read_bytes() if p.is_file() else None for p in path.rglob("*")}


def refused(data_dir, *words, **how):
    """Start a broker that cannot start; the one sentence that it says."""
    ended = rafka("run", "--data-dir", data_dir, *words, **how)
    assert ended.returncode == 1
    assert ended.stdout == ""
    (line,) = ended.stderr.splitlines()
    assert line.startswith("Error: ")
    return line.removeprefix("Error: ")


@pytest.fixture
def hang_up():
    """Set what the processes that a test starts do at SIGHUP; SIG_DFL, as if it had come from a terminal."""
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    yield lambda how: signal.signal(signal.SIGHUP, how)
    signal.signal(signal.SIGHUP, before)


@pytest.mark.usefixtures("hang_up")
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGHUP])
def test_one_line_says_where_it_is_and_a_signal_ends_it_with_0(tmp_path, number):
    with running(tmp_path / "data") as broker:
        host, _, port = broker.bootstrap.rpartition(":")
        assert host == "127.0.0.1"
        assert int(port) > 0
        assert broker.stop(number) == 0
        assert broker.out == f"Rafka is ready: bootstrap.servers={broker.bootstrap}\n"
        assert not broker.ready.exists()
        with pytest.raises(ConnectionRefusedError), socket.create_connection((host, int(port))):
            pass


@pytest.mark.parametrize("driver", ["auto", "trio"])
def test_under_nohup_it_lives_on_when_its_terminal_goes(tmp_path, driver, hang_up):
    hang_up(signal.SIG_IGN)
    with running(tmp_path / "data", "--driver", driver) as broker:
        broker.process.send_signal(signal.SIGHUP)
        assert in_process("topic", "list", "--bootstrap", broker.bootstrap).returncode == 0
        assert broker.stop() == 0


@pytest.mark.parametrize("driver", ["auto", "trio"])
@pytest.mark.parametrize("end", ["stop", "kill"])
def test_what_was_acknowledged_is_there_after_a_restart(tmp_path, end, driver):
    data = tmp_path / "data"
    with running(data, "--driver", driver) as broker:
        sent = in_process("produce", "orders", "a", "b", "--bootstrap", broker.bootstrap)
        assert sent.returncode == 0, sent.stderr
        getattr(broker, end)()
    with running(data, "--driver", driver) as broker:
        read = ["consume", "orders", "--from-beginning", "--max", "2", "--bootstrap", broker.bootstrap]
        assert in_process(*read).stdout == "a\nb\n"


def test_the_ready_file_is_the_running_brokers_alone(tmp_path):
    data = tmp_path / "data"
    with running(data) as broker:
        refused(data, "--listen", "127.0.0.1:0", "--ready-file", broker.ready)
        assert broker.ready.read_text("utf-8") == f"{broker.bootstrap}\n"
        broker.kill()
    assert broker.ready.exists()
    (data / "__cluster_metadata-0").rename(tmp_path / "elsewhere")
    (data / "__cluster_metadata-0").touch()
    failed = rafka("run", "--data-dir", data, "--listen", "127.0.0.1:0", "--ready-file", broker.ready)
    assert (failed.returncode, failed.stdout) == (1, "")
    why = "list of __cluster_metadata-0 failed: Not a directory"
    assert failed.stderr.splitlines()[-1] == f"Error: __cluster_metadata-0: {why}"
    assert not broker.ready.exists(), (
        "a script that waits for a broker must not dial the address of a dead one"
    )


def test_settings_come_from_the_file_and_the_line_and_are_obeyed(tmp_path):
    config = tmp_path / "rafka.toml"
    config.write_text("num.partitions = 2\n[log]\nretention.ms = 60000\n", "utf-8")
    words = ["--config", config, "--set", "num.partitions=3", "--node-id", "7"]
    with running(tmp_path / "data", *words) as broker:
        made = in_process("topic", "create", "t", "--json", "--bootstrap", broker.bootstrap)
        assert json.loads(made.stdout)["partitions"] == 3
        shown = in_process("topic", "describe", "t", "--json", "--bootstrap", broker.bootstrap)
        assert {row["leader"] for row in json.loads(shown.stdout)["partitions"]} == {7}


def test_clients_are_told_the_advertised_address(tmp_path):
    with running(tmp_path / "data", "--advertise", "localhost:1234") as broker:
        assert in_process("topic", "create", "t", "--bootstrap", broker.bootstrap).returncode == 0
        told = in_process("produce", "t", "x", "--retry-for", "0", "--bootstrap", broker.bootstrap)
    assert told.returncode == 1
    assert "localhost:1234" in told.stderr


def test_log_output_can_be_json_and_has_levels(tmp_path):
    with running(tmp_path / "data", "--log-format", "json") as broker:
        broker.stop()
    notes = [json.loads(line) for line in broker.err.splitlines()]
    assert {"starting", "serving", "stopped"} <= {note["name"] for note in notes}
    with running(tmp_path / "data", "--log-level", "error") as broker:
        broker.stop()
    assert broker.err == ""


def test_every_listener_is_told_with_the_port_that_it_got(tmp_path):
    two = "PLAINTEXT://127.0.0.1:0,INSIDE://127.0.0.1:0"
    names = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INSIDE:PLAINTEXT"
    command = ["--log-format", "json", "--set", f"listeners={two}", "--set", names]
    with running(tmp_path / "data", *command, listen=None) as broker:
        assert "," not in broker.bootstrap
        broker.stop()
    (serving,) = [note for note in map(json.loads, broker.err.splitlines()) if note["name"] == "serving"]
    first, second = serving["listeners"].split(",")
    assert first == f"PLAINTEXT://{broker.bootstrap}"
    assert int(second.removeprefix("INSIDE://127.0.0.1:")) not in (0, int(broker.bootstrap.split(":")[1]))


def test_a_second_process_on_the_same_data_is_refused(tmp_path):
    data = tmp_path / "data"
    with running(data) as broker:
        broker.process.send_signal(signal.SIGSTOP)  # or its own writes would count as the second one's
        os.waitpid(broker.process.pid, os.WUNTRACED)
        before = tree(data)
        sentence = refused(data, "--listen", "127.0.0.1:0")
        assert refused(data, "--listen", broker.bootstrap) == sentence, (
            "that the port is taken follows from it"
        )
        assert tree(data) == before
        broker.process.send_signal(signal.SIGCONT)
        assert in_process("topic", "list", "--bootstrap", broker.bootstrap).returncode == 0
    assert sentence.startswith(f"data directory {data} is in use by another process")


@pytest.mark.parametrize(
    ("make_variables", "advice"),
    [({}, "--listen"), ({"MAKELEVEL": "1"}, "--listen, as in `make run ARGS='--listen 127.0.0.1:19092'`")],
    ids=["directly", "under make"],
)
def test_a_port_in_use_is_named_and_the_directory_not_made(tmp_path, make_variables, advice):
    environment = {name: value for name, value in ENVIRONMENT.items() if name != "MAKELEVEL"} | make_variables
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        sentence = refused(tmp_path / "data", "--listen", address, env=environment)
    assert sentence == f"cannot listen at {address}: Address already in use; choose another with {advice}"
    assert tree(tmp_path) == {}


@pytest.mark.parametrize("address", ["192.0.2.1:0", "nowhere.invalid:0"])
def test_an_address_that_is_not_ours_is_refused_before_the_directory_is_made(tmp_path, address):
    assert refused(tmp_path / "data", "--listen", address, "--anonymous").startswith(
        f"cannot listen at {address}: "
    )
    assert tree(tmp_path) == {}


@pytest.mark.skipif(has_privileges() and not CAN_SWITCH, reason="root may write everywhere")
@pytest.mark.parametrize("sub", ["", "sub"])
def test_a_directory_that_cannot_be_written_is_refused(tmp_path, sub):
    place = tmp_path / "place"
    place.mkdir(mode=0o555)
    command = [sys.executable, "-m", "rafka", "run", "--data-dir", place / sub, "--listen", "127.0.0.1:0"]
    ended = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, timeout=60, check=False)
    assert (ended.returncode, ended.stdout) == (1, "")
    where = f"data directory {place / sub} cannot be written by user {os.geteuid()}"
    assert ended.stderr == f"Error: {where}: change its owner, or choose another\n"
    assert tree(place) == {}


@pytest.mark.root
def test_a_directory_that_is_mounted_read_only_is_refused_as_that(tmp_path):
    mount = ["unshare", "--mount", *([] if os.geteuid() == 0 else ["--user", "--map-root-user"]), "sh", "-c"]
    script = f'mount -t tmpfs -o ro none {tmp_path} && exec "$@"'
    if subprocess.run([*mount, script, "sh", "true"], capture_output=True, check=False).returncode:
        pytest.skip("nothing can be mounted here")
    command = [sys.executable, "-m", "rafka", "run", "--listen", "127.0.0.1:0", "--data-dir"]
    for place in (tmp_path, tmp_path / "sub"):
        ended = subprocess.run(
            [*mount, script, "sh", *command, place],
            env=ENVIRONMENT,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert (ended.returncode, ended.stdout) == (1, "")
        why = "is on a file system that is mounted read-only: mount it for writing, or choose another"
        assert ended.stderr == f"Error: data directory {place} {why}\n"


def test_a_directory_below_a_file_is_refused(tmp_path):
    (tmp_path / "file").touch()
    sentence = refused(tmp_path / "file" / "data", "--listen", "127.0.0.1:0")
    assert sentence.endswith("file/data is not a directory: choose another")


def can_mount():
    command = ["unshare", "-rm", "mount", "-t", "tmpfs", "tmpfs", "/mnt"]
    return (
        shutil.which("unshare") is not None
        and not subprocess.run(command, capture_output=True, check=False).returncode
    )


@pytest.mark.root
@pytest.mark.skipif(not can_mount(), reason="needs a mount namespace of its own for a disk that is full")
@pytest.mark.parametrize("full", ["size=8k", "size=8m,nr_inodes=1"])
def test_a_full_disk_is_refused_and_nothing_is_left_on_it(tmp_path, full):
    script = f"""
        mount -t tmpfs -o {full} tmpfs {tmp_path} && cd {tmp_path} || exit 99
        {sys.executable} -m rafka run --data-dir {tmp_path}/data --listen 127.0.0.1:0; code=$?
        ls -A {tmp_path}; exit $code
    """
    command = ["unshare", "-rm", "sh", "-c", script]
    ended = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, timeout=60, check=False)
    assert (ended.returncode, ended.stdout) == (1, "")
    sentence = f"data directory {tmp_path}/data is on a disk that is full: free some space, or choose another"
    assert ended.stderr == f"Error: {sentence}\n"


@pytest.mark.parametrize(
    ("content", "part"),
    [
        (
            "version=2\ncluster.id=x\nnode.id=1\n",
            "has version 2, and this Rafka knows none above 1: use a newer",
        ),
        ("version=1\ncluster.id=x\nnode.id=4\n", "belongs to node 4, not to node 1"),
        ("version=1\n", "has a damaged meta.properties"),
    ],
)
def test_a_directory_that_is_not_for_this_broker_is_left_alone(tmp_path, content, part):
    data = tmp_path / "data"
    data.mkdir()
    (data / "meta.properties").write_text(content, "utf-8")
    assert part in refused(data, "--node-id", "1", "--listen", "127.0.0.1:0")
    assert tree(data) == {"meta.properties": content.encode()}


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        (
            ["--set", "num.partition=3"],
            "num.partition=3: there is no such setting (did you mean num.partitions?)",
        ),
        (
            ["--set", "retention.ms=3"],
            "there is no such setting (that is a topic's; the broker's is log.retention.ms)",
        ),
        (["--set", "num.partitions=none"], "num.partitions=none: "),
        (["--set", "ssl.provider=x"], "ssl.provider=x: TLS is OpenSSL's here"),
        (["--config", "no-such-file.toml"], "--config=no-such-file.toml: No such file or directory"),
        (
            ["--set", "cordoned.log.dirs=elsewhere"],
            "elsewhere: All entries in cordoned.log.dirs must be present in log.dirs or log.dir, here ",
        ),
        (["--ready-file", "no/such/directory"], "cannot write the ready file no/such/directory"),
        (["--record", "./data"], "./data is the data directory; choose another with --record"),
    ],
)
def test_a_setting_that_cannot_be_obeyed_is_named_before_anything_is_touched(tmp_path, words, sentence):
    assert sentence in refused(tmp_path / "data", "--listen", "127.0.0.1:0", *words, cwd=tmp_path)
    assert tree(tmp_path) == {}


@pytest.mark.parametrize("missing", ["cramjam", "zstandard"])
def test_a_codec_that_is_not_installed_is_named_before_anything_is_touched(tmp_path, missing):
    without = f"import sys; sys.modules[{missing!r}] = None; from rafka.cli.main import main; main()"
    command = [sys.executable, "-c", without, "run", "--data-dir", str(tmp_path / "data")]
    command += ["--listen", "127.0.0.1:0"]
    ended = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, timeout=60, check=False)
    assert (ended.returncode, ended.stdout) == (1, "")
    assert ended.stderr == (
        f"Error: compression needs {missing}, not installed here: pip install {missing}\n"
    )
    assert tree(tmp_path) == {}


@pytest.mark.parametrize("where", ["*", "{data}", "data"])
def test_a_cordoned_directory_keeps_its_topics_and_gets_no_more(tmp_path, where):  # KIP-1066
    data = tmp_path / "data"
    with running(data) as broker:
        assert in_process("topic", "create", "old", "--bootstrap", broker.bootstrap).returncode == 0
        broker.stop()
    cordon = "cordoned.log.dirs=" + where.format(data=data)
    with running(data, "--set", cordon, cwd=tmp_path) as broker:
        at = ["--bootstrap", broker.bootstrap]
        made = in_process("topic", "create", "new", *at)
        assert made.returncode == 1
        assert "or have all their log directories cordoned" in made.stderr
        assert in_process("produce", "old", "value", *at).returncode == 0
        assert in_process("consume", "old", "--from-beginning", "--to-end", *at).stdout == "value\n"
        broker.stop()
    assert "the data directory is cordoned" in broker.err


def test_a_setting_that_does_nothing_is_a_warning(tmp_path):
    with running(tmp_path / "data", "--set", "num.io.threads=8") as broker:
        broker.stop()
    assert "num.io.threads does nothing: one thread does this work here" in broker.err
