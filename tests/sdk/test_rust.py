"""The Rust SDK: its linters, its own tests, the kit, and its README."""

import re

import pytest

from tests.matrix.support import needs
from tests.sdk.compiled import broker_with_receipts, copy_of, later_examples
from tests.sdk.support import CACHE, MARKS, ROOT, conform, first_example, output_of

# ring has parts in C.
pytestmark = [*MARKS, needs("cargo", "cc")]

SOURCE = ROOT / "sdk" / "rust"
# One for all versions of the source, so the libraries are compiled once.
TARGET = CACHE / "cargo"
LATER = """
#[allow(unused)]
async fn example_%d(client: Client, orders: Partition) -> Result<(), Box<dyn std::error::Error>> {
    use rafka::{Append, Code, Config, Error, Sasl, Settlement, Tls, proof};
    %s
    Ok(())
}
"""


def cargo(*words, readme=""):
    """Run cargo, while other workers wait. readme: the code of an example of that name, for this run alone."""
    variables = [f"CARGO_TARGET_DIR={TARGET}", "RUSTDOCFLAGS=-Dwarnings"]
    with copy_of(SOURCE) as (crate, _):
        example = crate / "examples" / "readme.rs"
        example.unlink(missing_ok=True)
        if readme:
            example.write_text(readme, "utf-8")
        return output_of(["env", *variables, "cargo", *words], crate)


@pytest.fixture(scope="module")
def broker():
    with broker_with_receipts() as broker:
        yield broker


def test_it_conforms():
    cargo("build", "--example", "driver")
    conform([TARGET / "debug" / "examples" / "driver"])


@needs("cargo-clippy", "cargo-fmt")
def test_the_linters_are_content():
    cargo("fmt", "--check")
    # No lock file holds the libraries' versions, and a deprecation in a new one is no fault of a commit.
    cargo("clippy", "--all-targets", "--", "-D", "warnings", "-A", "deprecated")
    cargo("doc", "--no-deps")


def test_its_own_tests_pass(broker, monkeypatch):
    monkeypatch.setenv("RAFKA_NATIVE", broker.native)
    printed = cargo("test", "--tests", "--", "--include-ignored") + cargo("test", "--doc")
    assert len(re.findall(r"ok\. [1-9]\d* passed; 0 failed; 0 ignored", printed)) == 3, printed


def test_the_first_example_runs_and_the_others_compile(broker):
    code, printed = first_example(SOURCE / "README.md", "rust", broker.native)
    later = [LATER % numbered for numbered in enumerate(later_examples(SOURCE / "README.md", "rust"))]
    assert cargo("run", "--example", "readme", readme="".join([code, *later])) == printed
