// The driver by which the conformance kit steers this SDK; ../../conformance/README.md has the contract.

import { createInterface } from "node:readline";
import * as rafka from "rafka";

const clients = new Map();
const readers = new Map();
/** The records that were taken, by hash, since a share member settles the record itself. */
const taken = new Map();

const decoded = (base64) => (base64 === null ? null : Buffer.from(base64, "base64"));
const encoded = (bytes) => bytes && Buffer.from(bytes).toString("base64");
const failure = (error) => ({
  error: error.code ?? error.name,
  message: error.message,
  maybe_stored: error.maybeStored,
});

const newRecord = ({ key, value, headers, time }) => ({
  key: decoded(key),
  value: decoded(value),
  headers: headers.map(([name, content]) => [name, decoded(content)]),
  time,
});

const received = (record) => ({
  ...record,
  offset: `${record.offset}`,
  key: encoded(record.key),
  value: encoded(record.value),
  headers: record.headers.map(([name, content]) => [name, encoded(content)]),
});

const operations = {
  async connect({ client, servers, timeout, ca, sasl, keys, compress }) {
    clients.set(client, await rafka.connect(servers, { timeout, tls: ca && { ca }, sasl, keys, compress }));
  },
  async append({ client, topic, partition, batches, at, receipt }) {
    const calls = batches.map((batch) =>
      clients.get(client).append(topic, batch.map(newRecord), { partition, at, receipt }),
    );
    const appended = (one) => ({ ...one, first: `${one.first}`, last: `${one.last}` });
    return { results: await Promise.all(calls.map((call) => call.then(appended, failure))) };
  },
  async fetch({ client, topic, partition, from, limit }) {
    const records = [];
    for await (const record of clients.get(client).fetch(topic, { partition, from, limit }))
      records.push(received(record));
    return { records };
  },
  async search({ client, topic, key, from, ...others }) {
    const [offsets, options] = [
      [],
      { ...others, key: decoded(key ?? null) ?? undefined, from: BigInt(from) },
    ];
    for await (const offset of clients.get(client).search(topic, options)) offsets.push(`${offset}`);
    return { offsets };
  },
  async subscribe({ client, reader, topic, partition, from }) {
    readers.set(
      reader,
      await clients.get(client).subscribe(topic, { partition, from: from === "*" ? "end" : from }),
    );
  },
  async join({ client, reader, group, topics, share }) {
    readers.set(reader, await clients.get(client)[share ? "share" : "join"](group, topics));
  },
  async take({ reader, count, wait }) {
    const [records, signal] = [[], AbortSignal.timeout(wait)];
    try {
      while (records.length < count) {
        const record = await readers.get(reader).receive({ signal });
        taken.set(record.hash, record);
        records.push(received(record));
      }
    } catch (error) {
      if (error !== signal.reason) return { records, ...failure(error) };
    }
    return { records };
  },
  async store({ reader }) {
    if (!(await readers.get(reader).store())) return { error: "FENCED", message: "a partition was lost" };
  },
  async settle({ reader, action, hashes }) {
    await Promise.all(hashes.map((hash) => readers.get(reader)[action](taken.get(hash))));
  },
  async close({ reader, client }) {
    await (readers.get(reader) ?? clients.get(client)).close();
  },
  hash: async ({ offset, record }) => ({ hash: await rafka.recordHash(BigInt(offset), newRecord(record)) }),
  partition: ({ key, partitions }) => ({ partition: rafka.partitionOf(decoded(key), partitions) }),
  async verify({ document, keys, earlier }) {
    try {
      if (earlier) await rafka.verifyConsistency(document, earlier, keys);
      else await (document.type === "head" ? rafka.verifyHead : rafka.verifyReceipt)(document, keys);
      return { valid: true };
    } catch (error) {
      if (error.code === "INTEGRITY") return { valid: false };
      throw error;
    }
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const request = rafka.parseDocument(line);
  const reply = await Promise.resolve(request).then(operations[request.op]).catch(failure);
  console.log(rafka.stringifyDocument(reply ?? {}));
}
