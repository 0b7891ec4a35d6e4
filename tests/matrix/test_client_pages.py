"""The examples of docs/develop/other-clients.md that are not in Python. That of .NET needs NuGet, and is not run."""

import shutil
from pathlib import Path

import pytest

import rafka.testing
from tests.docs.pages import ROOT, blocks
from tests.jvm.support import FLAGS, LOGGING, jars, made
from tests.matrix.support import CACHE, HERE, MARKS, go_program, js_program, make, needs, run_tool

pytestmark = MARKS
PAGE = ROOT / "docs/develop/other-clients.md"
LIBRDKAFKA_VERSION = "2.14.1"


@pytest.fixture
def broker():
    """A new one, without the topic, as the reader of a page has."""
    with rafka.testing.broker() as broker:
        yield broker


def save_example(library, broker, path):
    """Write the one example that names a library to a file."""
    (code,) = [block.code for block in blocks(PAGE) if library in block.code]
    path.write_text(code.replace("127.0.0.1:9092", broker.bootstrap), "utf-8")


def does_what_the_page_says(broker, command, directory):
    done = run_tool(command, directory)
    assert (done.returncode, done.stdout) == (0, "alice: two apples\n"), done.stderr
    assert broker.committed("billing") == {("orders", 0): 1}


@pytest.mark.long
@needs("java", "mvn")
def test_java(broker, tmp_path):
    save_example("org.apache.kafka.clients.producer", broker, tmp_path / "Example.java")
    command = ["java", *FLAGS, LOGGING, "-cp", f"{jars('server')}/*", "Example.java"]
    does_what_the_page_says(broker, command, tmp_path)


@pytest.mark.long
@needs("java", "mvn")
def test_spring_boot(broker, tmp_path):
    save_example("org.springframework", broker, tmp_path / "Example.java")
    class_path = ["-cp", f"{jars('spring')}/*:classes"]
    make(["javac", *class_path, "-d", "classes", "Example.java"], tmp_path)
    quiet = ["--spring.main.banner-mode=off", "--logging.level.root=error"]
    does_what_the_page_says(broker, ["java", *FLAGS, *class_path, "shop.Example", *quiet], tmp_path)


@pytest.mark.long
@needs("cc", "micromamba")
def test_librdkafka(broker, tmp_path):
    save_example("librdkafka", broker, tmp_path / "example.c")
    version = LIBRDKAFKA_VERSION
    with made(f"librdkafka-{version}", cache=CACHE) as (directory, empty):
        prefix = directory / "env"
        if empty:
            make(
                ["micromamba", "create", "-qy", "-p", prefix, "-c", "conda-forge", f"librdkafka={version}"],
                tmp_path,
            )
    paths = [f"-I{prefix}/include", f"-L{prefix}/lib", f"-Wl,-rpath,{prefix}/lib"]
    make(["cc", "-Wall", "-Werror", "example.c", *paths, "-lrdkafka"], tmp_path)
    does_what_the_page_says(broker, ["./a.out"], tmp_path)


@needs("go")
@pytest.mark.parametrize("client", ["franz-go", "sarama"])
def test_go(client, broker, tmp_path):
    save_example(client, broker, tmp_path / "main.go")
    for name in ("go.mod", "go.sum"):
        shutil.copy(HERE / "go" / name, tmp_path)
    go_program()  # it has the same libraries, which two workers would otherwise compile at once
    does_what_the_page_says(broker, ["go", "run", "-mod=readonly", "."], tmp_path)


@needs("node", "npm")
def test_kafkajs(broker, tmp_path):
    save_example("kafkajs", broker, tmp_path / "example.mjs")
    (tmp_path / "node_modules").symlink_to(Path(js_program()).with_name("node_modules"))
    does_what_the_page_says(broker, ["node", "example.mjs"], tmp_path)
