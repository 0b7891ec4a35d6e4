/** Records, their hashes, positions and partitions. */

import { fromUtf8, sha256, toHex, toUtf8 } from "./bytes.js";
import { protocolError, RafkaError } from "./errors.js";
import { asBytes, asInteger, asList, asText, type Data, type Item } from "./wire.js";

/** Text is written as UTF-8. */
export type Content = Uint8Array | string | null;

/** A record to append. Without `time` (milliseconds since 1970) it gets the present. */
export interface NewRecord {
  key?: Content;
  value?: Content;
  headers?: Iterable<readonly [string, Content]>;
  time?: number;
}

/** The offset of the next record, or a string such as `record.position`, which also names the record before. */
export type Position = bigint | string;

/** A record that was read. Its hash has been checked. */
export interface StoredRecord {
  readonly topic: string;
  readonly partition: number;
  readonly offset: bigint;
  readonly time: number;
  readonly hash: string;
  readonly key: Uint8Array | null;
  readonly value: Uint8Array | null;
  readonly headers: readonly (readonly [string, Uint8Array | null])[];
  /** The position after this record. */
  readonly position: string;
  /** Returns the value as text; "" if there is none. */
  text(): string;
}

/** What a record's hash covers beside its offset and time. Headers alternate between name and value. */
export interface Fields {
  key: Uint8Array | null;
  value: Uint8Array | null;
  headers: (Uint8Array | null)[];
}

export function fieldsOf({ key, value, headers = [] }: NewRecord): Fields {
  return {
    key: bytesOf(key),
    value: bytesOf(value),
    headers: [...headers].flatMap(([name, content]) => [bytesOf(name), bytesOf(content)]),
  };
}

function bytesOf(content: Content | undefined): Uint8Array | null {
  if (typeof content === "string") return toUtf8(content);
  if (content === null || content === undefined || content instanceof Uint8Array) return content ?? null;
  throw new TypeError("a key, a value or a header must be a string, a Uint8Array or null");
}

/** Returns the hash that a record has at an offset, in hex. */
export function recordHash(offset: bigint, record: NewRecord & { time: number }): Promise<string> {
  return hashOf(offset, BigInt(record.time), fieldsOf(record));
}

export async function hashOf(offset: bigint, time: bigint, { key, value, headers }: Fields): Promise<string> {
  const strings = [key, value, ...headers];
  const bytes = new Uint8Array(strings.reduce((size, one) => size + 4 + (one?.length ?? 0), 21));
  const view = new DataView(bytes.buffer);
  view.setBigInt64(1, offset);
  view.setBigInt64(9, time);
  let at = 17;
  for (const [index, string] of strings.entries()) {
    view.setInt32(at, string?.length ?? -1);
    if (string) bytes.set(string, at + 4);
    at += 4 + (string?.length ?? 0);
    if (index === 1) {
      view.setInt32(at, headers.length / 2);
      at += 4;
    }
  }
  return toHex(await sha256(bytes));
}

/** Returns the partition in which Kafka's Java client puts a key: that of its murmur2. */
export function partitionOf(key: Uint8Array | string, partitions: number): number {
  const bytes = typeof key === "string" ? toUtf8(key) : key;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const mix = (number: number) => Math.imul(number, 0x5bd1e995);
  const whole = bytes.length & ~3;
  let hash = 0x9747b28c ^ bytes.length;
  for (let at = 0; at < whole; at += 4) {
    const word = mix(view.getInt32(at, true));
    hash = mix(hash) ^ mix(word ^ (word >>> 24));
  }
  for (let at = whole; at < bytes.length; at++) hash ^= view.getUint8(at) << (8 * (at - whole));
  if (whole < bytes.length) hash = mix(hash);
  hash = mix(hash ^ (hash >>> 13));
  return ((hash ^ (hash >>> 15)) & 0x7fffffff) % partitions;
}

export function checkedTopic(topic: string): string {
  if (typeof topic === "string" && /^[\w.-]+$/.test(topic)) return topic;
  throw new TypeError(`the topic ${JSON.stringify(topic)} may have only letters, digits, ".", "_" and "-"`);
}

/** Returns a partition as commands name it. */
export function partitionName(topic: string, partition: number): string {
  if (Number.isSafeInteger(partition) && partition >= 0) return `${checkedTopic(topic)}/${partition}`;
  throw new TypeError(`the partition ${partition} is not a whole number from 0 on`);
}

export function checkedPosition(position: Position): string {
  if (/^\d{1,19}(@[0-9a-f]{64})?$/.test(String(position))) return String(position);
  throw new TypeError(`the position ${position} is neither an offset nor offset@hash`);
}

/** A record as it came, whose hash is yet to be checked. */
export class IncomingRecord implements StoredRecord {
  readonly topic: string;
  readonly partition: number;
  readonly offset: bigint;
  readonly time: number;
  readonly hash: string;
  readonly key: Uint8Array | null;
  readonly value: Uint8Array | null;
  readonly headers: [string, Uint8Array | null][] = [];
  // The hash is over what the broker sent: a name need not be UTF-8, nor a time fit a number.
  readonly #time: bigint;
  readonly #headers: (Uint8Array | null)[];

  constructor(name: string, [offset, time, hash, key, value, headers]: Item[]) {
    const slash = name.lastIndexOf("/");
    this.topic = name.slice(0, slash);
    this.partition = Number(name.slice(slash + 1));
    this.offset = asInteger(offset);
    this.#time = asInteger(time);
    this.time = Number(this.#time);
    this.hash = asText(hash);
    if (!/^[0-9a-f]{64}$/.test(this.hash)) throw protocolError("a record has no hash");
    this.key = asBytes(key);
    this.value = asBytes(value);
    this.#headers = asList(headers).map(asBytes);
    for (let at = 0; at < this.#headers.length; at += 2) {
      this.headers.push([asText(this.#headers[at]), asBytes(this.#headers[at + 1])]);
    }
  }

  get position(): string {
    return `${this.offset + 1n}@${this.hash}`;
  }

  text(): string {
    return this.value ? fromUtf8(this.value) : "";
  }

  async check(): Promise<void> {
    const fields = { key: this.key, value: this.value, headers: this.#headers };
    if ((await hashOf(this.offset, this.#time, fields)) === this.hash) return;
    const place = `${this.topic}/${this.partition} at ${this.offset}`;
    throw new RafkaError("INTEGRITY", `the record of ${place} does not have the hash that the broker states`);
  }
}

/** Follows the lines of a partition, and requires that they account for each offset once and in order. */
export class Cursor {
  constructor(
    readonly name: string,
    public position: string,
  ) {}

  get offset(): bigint {
    return asInteger(this.position.split("@")[0]);
  }

  /** Moves past a RECORD, which it returns, or past VANISHED. */
  advance({ name, items }: Data): IncomingRecord | undefined {
    const first = asInteger(items[0]);
    const last = name === "RECORD" ? first : asInteger(items[1]);
    if (first !== this.offset || last < first) {
      throw protocolError(`${this.name} has offset ${first} where ${this.offset} is due`);
    }
    const record = name === "RECORD" ? new IncomingRecord(this.name, items) : undefined;
    this.position = record?.position ?? String(last + 1n);
    return record;
  }
}

export const isOfTheLog = (data: Data): boolean => data.name === "RECORD" || data.name === "VANISHED";
