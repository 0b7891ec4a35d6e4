"""The JavaScript SDK: its own checks, the kit, its README from the packed package, and a browser."""

import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import rafka.testing
from tests.chromium import chromium
from tests.matrix.support import needs
from tests.sdk.javascript import SOURCE, package
from tests.sdk.support import MARKS, broker_with_receipts, conform, first_example, output_of

pytestmark = [*MARKS, needs("node", "npm")]

IN_A_PAGE = """async ([server, password]) => {
  const { connect, verifyReceipt } = await import("/index.js");
  const client = await connect(server, { sasl: { mechanism: "SCRAM-SHA-512", user: "admin", password }, compress: true });
  const subscription = await client.subscribe("proven", { from: "end" });
  const { receipt } = await client.append("proven", { key: "pear", value: "x".repeat(200000) }, { receipt: true });
  const record = await subscription.receive();
  const verdict = await verifyReceipt({ ...receipt, offset: 1 }, await client.keys()).catch((error) => error.code);
  await client.close();
  const refusal = await connect("127.0.0.1:7993").catch((error) => error.message);
  return [record.text().length, record.hash === receipt.hash, verdict, refusal];
}"""


def test_the_linter_is_content():
    output_of(["npm", "run", "lint"], package())


def test_its_own_tests_pass(monkeypatch):
    with broker_with_receipts() as broker:
        monkeypatch.setenv("RAFKA_NATIVE", broker.native)
        assert " skipped 0\n" in output_of(["npm", "test"], package())


def test_it_conforms():
    conform(["node", package() / "test" / "driver.js"])


def test_the_first_example_runs_and_has_types_with_the_packed_package(tmp_path):
    built = package()
    archive = output_of(["npm", "pack", "--silent", "--ignore-scripts", built], tmp_path).strip()
    (tmp_path / "package.json").write_text("{}")
    output_of(["npm", "install", "--offline", "--no-audit", "--no-fund", f"./{archive}"], tmp_path)
    with rafka.testing.broker(native=True) as broker:
        code, printed = first_example(SOURCE / "README.md", "js", broker.native)
        for name in ("example.mjs", "typed.mts"):
            (tmp_path / name).write_text(code, "utf-8")
        assert output_of(["node", "example.mjs"], tmp_path) == printed
    output_of(
        [built / "node_modules/.bin/tsc", "--noEmit", "--strict", "--module", "nodenext", "typed.mts"],
        tmp_path,
    )


def test_a_page_logs_in_appends_reads_and_verifies():
    handler = partial(SimpleHTTPRequestHandler, directory=package() / "dist")
    with (
        chromium() as browser,
        rafka.testing.broker(secure=True, native=True) as broker,
        ThreadingHTTPServer(("127.0.0.1", 0), handler) as site,
    ):
        broker.create_topic("proven", receipts="on")
        threading.Thread(target=site.serve_forever, args=(0.05,), daemon=True).start()
        try:
            page = browser.new_page(ignore_https_errors=True)  # the broker's authority is its own
            page.goto(f"http://127.0.0.1:{site.server_port}/")
            *seen, refusal = page.evaluate(
                IN_A_PAGE, [broker.websocket, broker.client_settings()["sasl.password"]]
            )
        finally:
            site.shutdown()
        assert seen == [200_000, True, "INTEGRITY"]
        assert "use a ws:// or wss:// address" in refusal
        assert broker.records("proven") == [(b"pear", b"x" * 200_000)]
