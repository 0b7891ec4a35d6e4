import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import { connect, parseDocument, recordHash, stringifyDocument, verifyHead, verifyReceipt } from "rafka";
import { keyList } from "../dist/proofs.js";
import { scram } from "../dist/sasl.js";
import { sibling } from "../dist/transport.js";

test("documents keep large integers, and leave text alone", () => {
  const text =
    '{"offset":9007199254740993,"small":[-1,0.5],"text":"\\" 9007199254740993 {\\"$bigint\\":\\"1\\"}"}';
  const document = parseDocument(`\ufeff${text}`);
  assert.equal(document.offset, 9007199254740993n);
  assert.deepEqual(document.small, [-1, 0.5]);
  assert.equal(stringifyDocument(document), text);
});

test("a document with a field twice is refused", () => {
  assert.deepEqual(parseDocument('{"a": "\\":", "b": [{"a": 1}]}'), { a: '":', b: [{ a: 1 }] });
  assert.throws(() => parseDocument('{"b": [{"a": 1, "\\u0061": 2}]}'), /a field twice/);
});

test("cuts do not fill a reader that is not read", async (context) => {
  const hash = await recordHash(0n, { time: 1 });
  const seen = [];
  const broker = createServer((socket) => {
    socket.on("error", () => {});
    socket.write("* OK [CAPABILITY RAFKA1] ready\r\n");
    socket.on("data", (chunk) => {
      const [, tag, position] = /(\w+) IDLE t\/0 (\S+)/.exec(chunk) ?? [];
      if (position === "0") socket.end(`* ${tag} READY 0\r\n* ${tag} RECORD 0 1 ${hash} NIL NIL ()\r\n`);
      else if (position) broker.emit("resumed", seen.push("resumed"));
    });
  });
  await once(broker.listen(0, "127.0.0.1"), "listening");
  const client = await connect(`127.0.0.1:${broker.address().port}`);
  context.after(() => client.close().then(() => broker.close()));
  const resumed = once(broker, "resumed");
  const subscription = await client.subscribe("t");
  // A slow machine can only hide a resume that comes too early.
  await once(AbortSignal.timeout(200), "abort");
  seen.push("taken");
  await subscription.receive();
  await resumed;
  assert.deepEqual(seen, ["taken", "resumed"]);
});

test("anything but a document is not valid", async () => {
  for (const document of [null, undefined, 1, "head", [], { type: "receipt", version: 1, batch: null }]) {
    await assert.rejects(verifyHead(document, []), { code: "INTEGRITY" });
    await assert.rejects(verifyReceipt(document, []), { code: "INTEGRITY" });
  }
});

test("keys are a list or their document, and anything else is named as the mistake", () => {
  const key = "ab".repeat(32);
  const entries = [{ broker: 1, key }];
  for (const keys of [[key.toUpperCase()], new Set([key]), { type: "keys", version: 1, keys: entries }]) {
    assert.deepEqual(keyList(keys), [key]);
  }
  for (const keys of [key, entries, {}, null]) assert.throws(() => keyList(keys), /the keys must be/);
});

test("a server cannot choose a weak or an endless derivation for SCRAM", async () => {
  for (const iterations of [1, 2 ** 31]) {
    const challenge = `r=noncemore,s=c2FsdA==,i=${iterations}`;
    await assert.rejects(scram("SHA-256", "a", "b", "nonce").answer(challenge), /iterations/);
  }
});

test("a referral keeps the kind of its address", () => {
  assert.equal(sibling("a:1", "::1", "2"), "[::1]:2");
  assert.equal(sibling("wss://a:1/path", "b", "2"), "wss://b:2");
});

test("wrong arguments are refused before any wait", async () => {
  await assert.rejects(connect("localhost"), /neither host:port/);
  await assert.rejects(connect([]), /no server/);
  await assert.rejects(connect("localhost:1", { timeout: 0 }), RangeError);
  await assert.rejects(connect("localhost:1", { signal: AbortSignal.abort("enough") }), /enough/);
});
