// What the conformance kit does not reach. RAFKA_NATIVE names a broker with a topic "proven" that has receipts.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { after, before, describe, test } from "node:test";
import { connect } from "rafka";

const server = process.env.RAFKA_NATIVE;

describe("with a broker", { skip: !server && "RAFKA_NATIVE is not set" }, () => {
  let client;
  before(async () => {
    client = await connect(server, { clientId: "a test" });
  });
  after(() => client.close());

  async function topicOf(partitions) {
    const topic = randomUUID();
    assert.equal(await client.createTopic(topic, { partitions }), true);
    return topic;
  }

  async function texts(records) {
    const found = [];
    for await (const record of records) found.push(record.text());
    return found;
  }

  test("wrong appends are refused, and the next one works", async () => {
    const topic = await topicOf(1);
    assert.equal(await client.createTopic(topic), false);
    await assert.rejects(client.append("a b\r\nc1 LOGOUT", {}), /may have only letters/);
    await assert.rejects(client.append(topic, "text"), /a record is an object/);
    await assert.rejects(client.append(topic, { value: { an: "object" } }), /must be a string/);
    await assert.rejects(client.append(topic, []), RangeError);
    await assert.rejects(client.append(topic, [{ key: "a" }, { key: "b" }]), /different keys/);
    await assert.rejects(client.append(topic, {}, { partition: 0, at: "1 RECEIPT" }), /neither an offset/);
    await assert.rejects(client.append(topic, { value: "x".repeat(2 << 20) }), { code: "TOOBIG" });
    await assert.rejects(client.append("missing", {}), { code: "NONEXISTENT" });
    assert.equal((await client.append(topic, {})).first, 0n);
  });

  test("calls keep their order and their bytes, and close waits for them", async () => {
    const [topic, writer, value] = [await topicOf(1), await connect(server), Buffer.from("0")];
    for (const digit of "0123456789") {
      value.write(digit);
      writer.append(topic, { value }, digit % 2 ? { partition: 0 } : {});
    }
    await writer.close();
    assert.deepEqual(await texts(client.fetch(topic)), [..."0123456789"]);
    await assert.rejects(writer.append(topic, {}), { code: "CLOSED" });
  });

  test("the least credit carries records of any size, and a later subscription goes on", async () => {
    const topic = await topicOf(1);
    const values = Array.from({ length: 40 }, (_, index) => "x".repeat(880 + index * 3));
    await client.append(
      topic,
      [...values, "y".repeat(300_000), "last"].map((value) => ({ value })),
    );
    const first = await client.subscribe(topic, { credit: 1 });
    for await (const record of first) if (record.offset === 40n) break;
    await assert.rejects(first.receive(), { code: "CLOSED" });
    const second = await client.subscribe(topic, { from: first.position });
    assert.equal((await second.receive()).text(), "last");
  });

  test("a search takes dates, and its offsets can be fetched through a compressed connection", async () => {
    const [topic, now, packed] = [await topicOf(1), Date.now(), await connect(server, { compress: true })];
    try {
      const records = ["early", "late"].map((value, index) => ({ key: "k", value, time: now + index }));
      await packed.append(topic, records);
      const { value: from } = await packed.search(topic, { key: "k", since: new Date(now + 1) }).next();
      assert.deepEqual(await texts(packed.fetch(topic, { from })), ["late"]);
      await assert.rejects(
        packed.search(topic, { before: new Date("soon") }).next(),
        /before must be a Date/,
      );
    } finally {
      await packed.close();
    }
  });

  test("closing ends a loop, and a signal fails it", async () => {
    const [topic, stop] = [await topicOf(1), new AbortController()];
    const closed = await client.subscribe(topic, { from: "end" });
    const aborted = await client.subscribe(topic, { signal: stop.signal });
    const loops = Promise.allSettled([texts(closed), texts(aborted)]);
    closed.close();
    stop.abort("enough");
    assert.deepEqual(await loops, [
      { status: "fulfilled", value: [] },
      { status: "rejected", reason: "enough" },
    ]);
    assert.equal(closed.position, "0");
  });

  test("what a member stores in onRevoke is not read again", async () => {
    const topic = await topicOf(2);
    const fill = (value) =>
      Promise.all([0, 1].map((partition) => client.append(topic, { value }, { partition })));
    await fill("old");
    const first = await client.join(topic, topic, { onRevoke: async () => assert.ok(await first.store()) });
    await Promise.all([first.receive(), first.receive()]);
    const second = await client.join(topic, topic);
    await fill("new");
    assert.equal((await second.receive()).text(), "new");
  });

  test("a later head extends an earlier one, and proves its records", async () => {
    const { receipt, last } = await client.append("proven", { value: "one" }, { receipt: true });
    await client.append("proven", { value: "two" }, { receipt: true });
    const proof = await client.consistency(receipt.head);
    assert.equal(proof.head.root, (await client.head("proven")).root);
    assert.equal(proof.head.size, receipt.head.size + 1);
    assert.equal(atob((await client.prove("proven", last)).record.value), "one");
  });
});
