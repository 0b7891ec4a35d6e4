import assert from "node:assert/strict";
import { test } from "node:test";
import { encode, ResponseParser } from "../dist/wire.js";

const bytes = (text) => new TextEncoder().encode(text);

function parse(...chunks) {
  const responses = [];
  const parser = new ResponseParser((response) => responses.push(response));
  for (const chunk of chunks) parser.push(chunk);
  return responses;
}

test("responses are the same wherever they are cut", () => {
  const data = '* c1 RECORD 7 NIL "a\\"b" ({2}\r\n\r\n {0}\r\n ())\r\n';
  const stream = bytes(`${data}c1 NO [CONFLICT 8] ends like a literal {3}\r\n+ \r\n`);
  const items = ["7", null, bytes('a"b'), [bytes("\r\n"), bytes(""), []]];
  const expected = [
    { kind: "data", tag: "c1", name: "RECORD", items, size: data.length },
    { kind: "completion", tag: "c1", status: "NO", code: ["CONFLICT", "8"], text: "ends like a literal {3}" },
    { kind: "challenge", text: "" },
  ];
  for (let cut = 0; cut <= stream.length; cut++) {
    assert.deepEqual(parse(stream.subarray(0, cut), stream.subarray(cut)), expected);
  }
});

test("what breaks the grammar is refused", () => {
  for (const line of [
    "",
    "c1",
    "c1 MAYBE",
    "* c1 X (a",
    "* c1 X a)",
    "* c1 X {1} a",
    "c1 OK [a",
    '* c1 X "a\\',
  ]) {
    assert.throws(() => parse(bytes(`${line}\r\n`)), { code: "PROTOCOL" }, line);
  }
});

test("every string is written as a literal", () => {
  assert.deepEqual(encode(["A", [bytes("x\r\n"), null], []]), bytes(" A ({3+}\r\nx\r\n NIL) ()"));
});

test("a command that the broker would end the connection for is not written", () => {
  assert.throws(() => encode(Array(10_000).fill(null)), { code: "TOOBIG" });
  assert.throws(() => encode(["a".repeat(65_536)]), { code: "TOOBIG" });
});
