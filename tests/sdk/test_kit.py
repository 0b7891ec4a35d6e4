"""The kit fails what it must: the JavaScript SDK with one planted bug, and drivers that break their contract."""

import shutil
import socket
import sys
import time
from contextlib import closing, suppress

import pytest

from sdk.conformance.__main__ import all_checks
from sdk.conformance.kit import Kit
from sdk.conformance.scripted import ScriptedBroker
from tests.matrix.support import needs
from tests.sdk.javascript import package
from tests.sdk.support import MARKS, kit

pytestmark = MARKS

# The file, the text and its replacement, the check that must find it, and its complaint.
BUGS = {
    "a new producer after a cut": (
        "appender", "(isUnexpected && !isUndecidable)", "(true)",
        "appending: cuts store nothing twice", "the stored records",
    ),
    "a refused repeat has stored nothing": (
        "appender", "entry.doubts ? asMaybeStored(error) : error", "error",
        "appending: a refused repeat may be stored", "is said to have stored nothing",
    ),
    "a new producer after any wrong number": (
        "appender", "entry.doubts > 0", "false",
        "appending: refused repeats of open appends store nothing twice", "the stored records",
    ),
    "a search ends at an empty page": (
        "client", "next <= from", "!found.length",
        "reading: search goes on to the limit or the end", "on both sides of an empty page",
    ),
    "an unchecked acknowledgement": (
        "client", "hash !== (await hashOf(offset, time, last))", "false",
        "appending: the acknowledged hash", "expected INTEGRITY",
    ),
    "offsets as doubles": (
        "wire", "return BigInt(item)", "return BigInt(Number(item))",
        "appending: contents arrive unchanged", "a producer that no broker gave",
    ),
    "a resume without the hash": (
        "records", "record?.position ?? ", "",
        "reading: subscribe resumes after a cut anywhere", "the broker expected `IDLE orders/0",
    ),
    "an unchecked record": (
        "reader", "first.record?.check()", "Promise.resolve()",
        "reading: subscribe hands out nothing wrong", "expected INTEGRITY",
    ),
    "a trusted server": (
        "connection", "exchange.verify(", "void (",
        "connecting: a server that fails scram is left", "a wrong signature",
    ),
    "any key will do": (
        "proofs", "keyList(keys).includes(head.key)", "true",
        "vectors: tampered heads and receipts", "a head of a stranger",
    ),
    "a fork goes unnoticed": (
        "proofs", " && roots.prefixRoot === old.root", "",
        "vectors: tampered consistency proofs", "a fork that names the earlier root",
    ),
}  # fmt: skip


@needs("node", "npm")
@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found(bug, tmp_path):
    module, text, replacement, check, complaint = BUGS[bug]
    for name in ("dist", "test"):
        shutil.copytree(package() / name, tmp_path / name)
    shutil.copy(package() / "package.json", tmp_path)
    path = tmp_path / "dist" / f"{module}.js"
    assert path.read_text("utf-8").count(text) == 1
    path.write_text(path.read_text("utf-8").replace(text, replacement), "utf-8")
    with closing(Kit(["node", str(tmp_path / "test" / "driver.js")])) as running:
        found = running.run(all_checks()[check])
    assert complaint in found


@pytest.mark.parametrize(
    ("program", "complaint"),
    [
        ("pass", "the driver ended instead of replying to hash"),
        ("while True: input(); print('ready', flush=True)", "is no JSON object"),
        ("for _ in open(0): print('{}', flush=True)", "a reply lacks the field 'hash'"),
    ],
)
def test_a_driver_that_breaks_its_contract_fails_and_the_run_goes_on(program, complaint):
    done = kit([sys.executable, "-c", program], "record hashes", "partitions of keys")
    assert done.returncode == 1
    assert complaint in done.stdout
    assert done.stdout.endswith("0 of 2 checks passed\n")


def test_a_wrong_command_line_is_explained():
    missing, unknown = kit(["./no-such-driver"]), kit(["true"], "no such check")
    assert (missing.returncode, unknown.returncode) == (2, 2)
    assert "cannot start the driver ./no-such-driver" in missing.stderr
    assert "vectors: record hashes" in unknown.stderr


def test_the_scripted_broker_records_its_complaint_before_the_sdk_can_fail():
    """Otherwise the kit would report the SDK's error, which is only the consequence."""

    def slow_script(broker):
        try:
            broker.expect("IDLE orders/0 7")
        finally:
            time.sleep(0.2)

    with closing(ScriptedBroker(slow_script)) as broker:
        host, port = broker.address.split(":")
        with socket.create_connection((host, port)) as sdk, sdk.makefile("rb") as replies:
            replies.readline()
            sdk.sendall(b"a IDLE orders/0 0\r\n")
            with suppress(ConnectionResetError):
                replies.readline()
            assert str(broker.violation) == "the broker expected `IDLE orders/0 7`, and got `IDLE orders/0 0`"
