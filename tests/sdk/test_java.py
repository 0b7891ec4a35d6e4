"""The Java SDK: its build with the compiler's lints, its own tests, the kit, and its README."""

import os
import re

import pytest

import rafka.testing
from tests.jvm.support import FLAGS, made
from tests.matrix.support import needs
from tests.sdk.compiled import later_examples, mirror, sources_in
from tests.sdk.support import CACHE, MARKS, ROOT, broker_with_receipts, conform, first_example, output_of

pytestmark = [*MARKS, needs("java", "javac", "mvn")]

SOURCE = ROOT / "sdk" / "java"
MAVEN = ["env", f"MAVEN_OPTS={' '.join(FLAGS)}", "mvn", "--batch-mode", "--no-transfer-progress"]
IMPORTS = "import java.nio.file.*; import java.util.concurrent.*; import rafka.proof.*;\n"
LATER = "class Example%d { void run(Client client, Partition orders) throws Exception { %s } }\n"


@pytest.fixture(scope="module")
def target():
    """What Maven has built. Any warning of javac or doclint fails it."""
    with made("java", *sources_in(SOURCE).values(), cache=CACHE) as (project, empty):
        if empty:
            mirror(SOURCE, project)
            output_of([*MAVEN, "package", "javadoc:javadoc", "-DskipTests"], project)
    return project / "target"


@pytest.fixture(scope="module")
def jar(target):
    (jar,) = target.glob("rafka-client-*.jar")
    return jar


def test_it_conforms(target, jar):
    classes = os.pathsep.join([str(jar), str(target / "test-classes")])
    conform(["java", *FLAGS, "-cp", classes, "rafka.conformance.Driver"])


def test_the_reference_has_the_public_packages_alone(target):
    pages = {path.parent.name for path in (target / "reports").rglob("package-summary.html")}
    assert pages == {"rafka", "proof"}


def test_its_own_tests_pass(target, monkeypatch):
    with broker_with_receipts() as broker:
        monkeypatch.setenv("RAFKA_NATIVE", broker.native)
        printed = output_of([*MAVEN, "surefire:test", f"-DargLine={' '.join(FLAGS)}"], target.parent)
    assert re.search(r"Tests run: [1-9]\d*, Failures: 0, Errors: 0, Skipped: 0$", printed, re.MULTILINE), (
        printed
    )


def test_the_first_example_runs_and_the_others_compile(jar, tmp_path):
    later = [LATER % numbered for numbered in enumerate(later_examples(SOURCE / "README.md", "java"))]
    assert jar.name in (SOURCE / "README.md").read_text("utf-8")
    with rafka.testing.broker(native=True) as broker:
        code, printed = first_example(SOURCE / "README.md", "java", broker.native)
        (tmp_path / "First.java").write_text("".join([IMPORTS, code, *later]), "utf-8")
        assert output_of(["java", *FLAGS, "-cp", jar, "First.java"], tmp_path) == printed
