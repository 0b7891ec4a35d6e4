"""The Rust SDK: its linters, its own tests, the kit, and its README."""

import re
import shutil
from contextlib import contextmanager

import pytest

import rafka.testing
from tests.jvm.support import made
from tests.matrix.support import needs
from tests.sdk.compiled import later_examples, mirror
from tests.sdk.support import CACHE, MARKS, ROOT, broker_with_receipts, conform, first_example, output_of

# ring has parts in C.
pytestmark = [*MARKS, needs("cargo", "cc")]

SOURCE = ROOT / "sdk" / "rust"
LATER = """
#[allow(unused)]
async fn example_%d(client: Client, orders: Partition) -> Result<(), Box<dyn std::error::Error>> {
    use rafka::{Append, Code, Config, Error, Sasl, Search, Settlement, Tls, proof};
    %s
    Ok(())
}
"""


@contextmanager
def locked_crate():
    """The crate in the cache, while other workers wait.

    One copy serves all versions of the source, so the libraries are compiled once. Copies that shared a target
    directory would not do: cargo goes by the times of files, and would take one version's build for another's.
    """
    with made("rust", cache=CACHE) as (crate, _):
        mirror(SOURCE, crate)
        yield crate


def cargo(crate, *words):
    variables = [f"CARGO_TARGET_DIR={crate / 'target'}", "RUSTDOCFLAGS=-Dwarnings"]
    return output_of(["env", *variables, "cargo", "--locked", *words], crate)


def test_it_conforms(tmp_path):
    with locked_crate() as crate:
        cargo(crate, "build", "--example", "driver")
        driver = shutil.copy(crate / "target" / "debug" / "examples" / "driver", tmp_path)
    conform([driver])


@pytest.mark.long
@needs("cargo-clippy", "cargo-fmt")
def test_the_linters_are_content():
    with locked_crate() as crate:
        cargo(crate, "fmt", "--check")
        cargo(crate, "clippy", "--all-targets", "--", "-D", "warnings")
        cargo(crate, "doc", "--no-deps")


def test_its_own_tests_pass(monkeypatch):
    with locked_crate() as crate, broker_with_receipts() as broker:
        monkeypatch.setenv("RAFKA_NATIVE", broker.native)
        printed = cargo(crate, "test", "--tests", "--", "--include-ignored") + cargo(crate, "test", "--doc")
    assert len(re.findall(r"ok\. [1-9]\d* passed; 0 failed; 0 ignored", printed)) == 3, printed


def test_the_first_example_runs_and_the_others_compile():
    later = [LATER % numbered for numbered in enumerate(later_examples(SOURCE / "README.md", "rust"))]
    with locked_crate() as crate, rafka.testing.broker(native=True) as broker:
        code, printed = first_example(SOURCE / "README.md", "rust", broker.native)
        (crate / "examples" / "readme.rs").write_text("".join([code, *later]), "utf-8")
        assert cargo(crate, "run", "--example", "readme") == printed
