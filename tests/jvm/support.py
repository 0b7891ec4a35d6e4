"""Java from the tests: Kafka's jars, fetched once; the driver of the Java clients; Kafka's own tools.

Everything fetched or compiled lies under .peers/jvm in the checkout, named by what it was made from.
"""

import atexit
import fcntl
import hashlib
import json
import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

HERE = Path(__file__).parent
CACHE = HERE.parents[1] / ".peers" / "jvm"
SOURCES = HERE / "java"
# What makes a JVM of one second small: no second compiler, one collector thread, no counters, no verifier.
FLAGS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xmx256m", "-Xlog:disable"]
FLAGS += ["-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"]
LOGGING = f"-Dlog4j2.configurationFile={HERE / 'log4j2.properties'}"
TOOLS = "org.apache.kafka.tools."
NEED_A_PROCESS = ("VerifiableProducer", "VerifiableConsumer", "TransactionsCommand", "MetadataShell")
"""Two report as the JVM ends, one never closes its client, and the shell may hang in a JVM that has run it before."""
# The first to need jars waits for them to come over the network.
MARKS = [pytest.mark.jvm, pytest.mark.timeout(600)]
MISSING = [program for program in ("java", "javac", "mvn") if shutil.which(program) is None]


@contextmanager
def made(name: str, *made_from: Path, cache: Path = CACHE) -> Iterator[tuple[Path, bool]]:
    """A directory of the cache and whether it has yet to be filled; one process fills, the others wait."""
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in made_from)).hexdigest()[:16]
    directory = cache / f"{name}-{digest}"
    directory.mkdir(parents=True, exist_ok=True)
    with (directory / ".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        done = directory / ".done"
        yield directory, not done.exists()
        done.touch()


def maven(directory: Path, *words: str) -> None:
    """Run Maven in a directory, while other workers wait: two downloads of one file get in each other's way."""
    with made("maven"):
        java_options = " ".join([*FLAGS, os.environ.get("MAVEN_OPTS", "")])
        command = ["env", f"MAVEN_OPTS={java_options}", "mvn", "-q", "-B", *words]
        done = subprocess.run(
            command, cwd=directory, capture_output=True, text=True, timeout=500, check=False
        )
    assert done.returncode == 0, done.stdout + done.stderr


def jars(kind: str) -> Path:
    """The directory of what `kind`.xml depends on, fetched from Maven Central if it is not here yet."""
    pom = HERE / f"{kind}.xml"
    with made(pom.stem, pom) as (directory, empty):
        if empty:
            options = ["-DincludeScope=runtime", f"-DoutputDirectory={directory}"]
            maven(directory, "-f", str(pom), "dependency:copy-dependencies", *options)
        assert any(directory.glob("*.jar")), directory
    return directory


def compiled(kind: str, *sources: Path) -> Path:
    """The directory of the classes of some sources that use the jars of a kind, compiled if they changed."""
    libraries = f"{jars(kind)}/*"
    with made("classes", *sources, HERE / f"{kind}.xml") as (directory, empty):
        if empty:
            options = [*(f"-J{flag}" for flag in FLAGS), "-proc:none", "-d", str(directory), "-cp", libraries]
            done = run(["javac", *options, *map(str, sources)])
            assert done.returncode == 0, done.stdout + done.stderr
    return directory


def driver() -> str:
    """The class path of the driver of the Java clients."""
    return os.pathsep.join([str(compiled("server", *sorted(SOURCES.glob("*.java")))), f"{jars('server')}/*"])


def facts(bootstrap: str, suite: str, prefix: str) -> dict[str, dict[str, Any]]:
    """Run a suite of the driver: what each check saw. A check that raised fails here, with all that was printed."""
    done = run(["java", *FLAGS, LOGGING, "-cp", driver(), "Driver", bootstrap, suite, prefix])
    lines = [json.loads(line) for line in done.stdout.splitlines()]
    raised = [f"{line['check']}: {line['raised']} {line['facts']}" for line in lines if "raised" in line]
    assert (done.returncode, raised) == (0, []), "\n".join([*raised, done.stderr])
    return {line["check"]: line["facts"] for line in lines}


class ToolRunner:
    """The JVM of `tools/Tools.java`, started for the first call and again after a tool that has left threads in it."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[str] | None = None

    def call(self, name: str, arguments: Sequence[str], given: str) -> tuple[int, str, str]:
        """Return a tool's exit code, standard output and standard error."""
        call = {"tool": name, "arguments": arguments, "input": given}
        process = self._process = self._process or self._start()
        is_reusable = False
        try:
            print(json.dumps(call), file=process.stdin, flush=True)
            line = process.stdout.readline()
            assert line, f"{call} has ended its JVM with the code {process.wait()}"
            outcome = json.loads(line)
            is_reusable = not outcome["leftThreads"]
            return outcome["code"], outcome["out"], outcome["err"]
        finally:
            if not is_reusable:
                self.close()

    def close(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            with process:
                process.kill()

    @staticmethod
    def _start() -> "subprocess.Popen[str]":
        libraries = [compiled("tools", HERE / "tools" / "Tools.java"), *sorted(jars("tools").glob("*.jar"))]
        (tools,) = jars("tools").glob("kafka-tools-[0-9]*.jar")
        path = os.pathsep.join(str(one) for one in libraries if one != tools)
        command = ["java", *FLAGS, LOGGING, "-cp", path, "Tools", str(tools)]
        return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8")


RUNNER = ToolRunner()
atexit.register(RUNNER.close)


def tool(name: str, *arguments: str, given: str = "", expect: int = 0) -> str:
    """Run one of Kafka's console tools by its class; what it printed. Its exit code must be `expect`."""
    full = name if name.startswith(("kafka.", "org.")) else TOOLS + name
    if full.endswith(NEED_A_PROCESS):
        done = run(["java", *FLAGS, LOGGING, "-cp", f"{jars('tools')}/*", full, *arguments], given=given)
        code, out, err = done.returncode, done.stdout, done.stderr
    else:
        code, out, err = RUNNER.call(full, arguments, given)
    assert code == expect, f"{name} {' '.join(arguments)}\n{out}\n{err}"
    return out + (err if expect else "")


@contextmanager
def archived(archive: Path) -> Iterator[str]:
    """The option by which a JVM maps the classes that the first one loaded and left, at half the CPU of a start."""
    if archive.exists():
        yield f"-XX:SharedArchiveFile={archive}"
        return
    fresh = archive.with_suffix(f".{os.getpid()}")
    yield f"-XX:ArchiveClassesAtExit={fresh}"
    if fresh.exists():
        fresh.replace(archive)


def run(command: list[str], *, given: str = "", seconds: int = 300) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input=given, capture_output=True, text=True, timeout=seconds, check=False)
