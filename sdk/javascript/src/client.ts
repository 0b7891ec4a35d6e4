/** The client: what a user calls. */

import { Appender, type Batch } from "./appender.js";
import { Brokers } from "./brokers.js";
import { toHex, toUtf8 } from "./bytes.js";
import type { Connection, ConnectionOptions, Reply } from "./connection.js";
import { hasCode, protocolError, RafkaError } from "./errors.js";
import { GroupMember, type MemberOptions, ShareMember } from "./groups.js";
import {
  type Consistency,
  type Head,
  keyList,
  parseDocument,
  type Receipt,
  type TrustedKeys,
  verifyConsistency,
  verifyHead,
  verifyReceipt,
} from "./proofs.js";
import { Inbox, type ReaderOptions, Subscription } from "./reader.js";
import {
  Cursor,
  checkedPosition,
  checkedTopic,
  type Fields,
  fieldsOf,
  hashOf,
  isOfTheLog,
  type NewRecord,
  type Position,
  partitionName,
  partitionOf,
  type StoredRecord,
} from "./records.js";
import { Deferred, onAbort } from "./waiting.js";
import { asInteger, asList, asText, encode, type Item } from "./wire.js";

export interface ClientOptions extends ConnectionOptions {
  /** The brokers' public keys. Without them, the client trusts the keys that the cluster lists. */
  keys?: TrustedKeys;
  /** Ends the attempt to connect. */
  signal?: AbortSignal;
}

export interface AppendOptions {
  /** By default that of the records' key; calls without a key take turns. */
  partition?: number;
  /** Stores the records only if the log ends here, and otherwise throws `CONFLICT`. */
  at?: Position;
  /** Asks for the last record's receipt. */
  receipt?: boolean;
}

/** `time` and `hash` are those of the last record, and `position` is the one after it. */
export interface Appended {
  partition: number;
  first: bigint;
  last: bigint;
  time: number;
  hash: string;
  position: string;
  receipt?: Receipt;
}

export interface PartitionOptions {
  /** The default is 0. */
  partition?: number;
  signal?: AbortSignal;
}

/** A record is found if it meets all conditions. Times are dates, or milliseconds since 1970. */
export interface SearchOptions extends PartitionOptions {
  key?: string | Uint8Array;
  /** The earliest time. */
  since?: Date | number;
  /** The first time that is too late. */
  before?: Date | number;
  /** The offset at which the search begins. */
  from?: bigint | number;
  limit?: number;
}

interface Topic {
  /** Resolves once the earlier appends have been given to their partitions. */
  routed: Promise<unknown>;
  partitions: number;
  countedAt: number;
  turn: number;
}

const RECORDS_MAX = 1000;
const FOUND_MAX = 1000;
const RECOUNT_MS = 60_000;
const [CREDIT, SHARE_CREDIT] = [2048, 32];

/** Returns a client once one of the servers has let it in. A server is `host:port`, or a `ws://` or `wss://` URL. */
export async function connect(
  servers: string | readonly string[],
  options: ClientOptions = {},
): Promise<Client> {
  const addresses = typeof servers === "string" ? servers.split(",").map((one) => one.trim()) : servers;
  if (!addresses.length) throw new TypeError("there is no server to connect to");
  if (options.timeout !== undefined && !(options.timeout > 0))
    throw new RangeError("the timeout must be above 0");
  const trusted = options.keys === undefined ? undefined : keyList(options.keys);
  const brokers = new Brokers(addresses, options);
  try {
    await brokers.call("", async () => {}, { signal: options.signal });
  } catch (error) {
    brokers.close();
    throw error;
  }
  return new Client(brokers, trusted);
}

export class Client {
  readonly #brokers: Brokers;
  readonly #trusted: readonly string[] | undefined;
  readonly #topics = new Map<string, Topic>();
  readonly #appenders = new Map<string, Appender>();
  readonly #appends = new Set<Promise<unknown>>();
  readonly #inboxes = new Set<Inbox>();
  #listedKeys: string[] = [];

  /** @internal */
  constructor(brokers: Brokers, trusted: readonly string[] | undefined) {
    this.#brokers = brokers;
    this.#trusted = trusted;
  }

  /** Creates a topic, and returns false if it exists. */
  async createTopic(topic: string, options: { partitions?: number } = {}): Promise<boolean> {
    const count = options.partitions === undefined ? [] : ["PARTITIONS", `${BigInt(options.partitions)}`];
    try {
      await this.#call("", ["CREATE", toUtf8(checkedTopic(topic)), ...count]);
      return true;
    } catch (error) {
      if (hasCode(error, "ALREADYEXISTS")) return false;
      throw error;
    }
  }

  /**
   * Stores up to 1,000 records in one partition, all or none. Calls need not wait for each other: a partition
   * gets their records once and in order. An error's `maybeStored` tells whether they may be stored all the same.
   */
  append(
    topic: string,
    records: NewRecord | readonly NewRecord[],
    options: AppendOptions = {},
  ): Promise<Appended> {
    const append = this.#append(topic, [records].flat(), options).finally(() => this.#appends.delete(append));
    this.#appends.add(append);
    return append;
  }

  /** Yields the records of a partition from a position on, up to the end that it has now. */
  async *fetch(
    topic: string,
    options: PartitionOptions & { from?: Position; limit?: number } = {},
  ): AsyncGenerator<StoredRecord, void> {
    const { partition = 0, from = 0n, limit = Number.POSITIVE_INFINITY, signal } = options;
    const cursor = new Cursor(partitionName(topic, partition), checkedPosition(from));
    let end: bigint | undefined;
    for (let left = limit; left >= 1 && (end === undefined || cursor.offset < end); ) {
      const most = left < 2 ** 31 ? ["LIMIT", `${Math.floor(left)}`] : [];
      const start = cursor.offset;
      const { code, data } = await this.#call(
        cursor.name,
        ["FETCH", cursor.name, `${cursor.position}:*`, ...most],
        signal,
      );
      end ??= asInteger(code[3]);
      for (const record of data.filter(isOfTheLog).map((line) => cursor.advance(line))) {
        if (!record || left-- < 1) continue;
        await record.check();
        yield record;
      }
      if (asInteger(code[1]) !== cursor.offset || (start === cursor.offset && start < asInteger(code[3]))) {
        throw protocolError(`a FETCH of ${cursor.name} does not account for offset ${cursor.offset}`);
      }
      if (start === cursor.offset) return;
    }
  }

  /** Yields the offsets of a partition's records by key and time, until it has reached the present end. */
  async *search(topic: string, options: SearchOptions = {}): AsyncGenerator<bigint, void> {
    const { partition = 0, limit = Number.POSITIVE_INFINITY, signal } = options;
    const name = partitionName(topic, partition);
    const conditions = conditionsOf(options);
    let from = BigInt(options.from ?? 0);
    let end: bigint | undefined;
    for (let left = Math.floor(limit); left >= 1; ) {
      const page = ["FROM", `${from}`, "LIMIT", `${Math.min(left, FOUND_MAX)}`];
      const { code, data } = await this.#call(name, ["SEARCH", name, ...conditions, ...page], signal);
      const found = data.flatMap((line) => (line.name === "FOUND" ? line.items : [])).slice(0, left);
      yield* found.map(asInteger);
      left -= found.length;
      const next = asInteger(code[1]);
      end ??= asInteger(code[3]);
      if (next <= from || next >= end) return;
      from = next;
    }
  }

  /** Reads a partition from a position, by default 0, and then its new records as they come. */
  async subscribe(
    topic: string,
    options: ReaderOptions & { partition?: number; from?: Position | "end" } = {},
  ): Promise<Subscription> {
    const { partition = 0, from = 0n } = options;
    const cursor = new Cursor(partitionName(topic, partition), from === "end" ? "*" : checkedPosition(from));
    return this.#open(options, CREDIT, (inbox, onReady) => new Subscription(inbox, cursor, onReady));
  }

  /** Joins a consumer group, whose members divide the partitions of the topics among them. */
  async join(
    group: string,
    topics: string | readonly string[],
    options: MemberOptions = {},
  ): Promise<GroupMember> {
    const names = [topics].flat();
    return this.#open(
      options,
      CREDIT,
      (inbox, onJoined) => new GroupMember(inbox, group, names, options, onJoined),
    );
  }

  /** Joins a share group, whose members take single records from the same partitions. */
  async share(
    group: string,
    topics: string | readonly string[],
    options: ReaderOptions = {},
  ): Promise<ShareMember> {
    const names = [topics].flat();
    return this.#open(
      options,
      SHARE_CREDIT,
      (inbox, onJoined) => new ShareMember(inbox, group, names, onJoined),
    );
  }

  /** Returns the public keys that the cluster lists, in hex. */
  keys(): Promise<string[]> {
    return this.#keysAt("");
  }

  async #keysAt(subject: string): Promise<string[]> {
    const { keys } = documentOf(await this.#call(subject, ["KEYS"]), "KEYS");
    if (!Array.isArray(keys)) throw protocolError("KEYS has no keys");
    return keys.map((entry) => String(entry?.key));
  }

  /** Returns the verified head of a partition. */
  async head(topic: string, { partition = 0, signal }: PartitionOptions = {}): Promise<Head> {
    const name = partitionName(topic, partition);
    const document = documentOf(await this.#call(name, ["HEAD", name], signal), "HEAD");
    const head = await verifyHead(document, await this.#keysFor(name, document));
    if (`${head.topic}/${head.partition}` !== name)
      throw new RafkaError("INTEGRITY", `the head is not of ${name}`);
    return head;
  }

  /** Returns the verified receipt of a record, which holds the record itself. */
  async prove(
    topic: string,
    offset: bigint,
    { partition = 0, signal }: PartitionOptions = {},
  ): Promise<Receipt> {
    const name = partitionName(topic, partition);
    return this.#receipt(
      await this.#call(name, ["PROVE", name, `${BigInt(offset)}`, "RECORD"], signal),
      name,
      offset,
    );
  }

  /** Returns the verified proof that a partition's present tree extends that of an earlier head. */
  async consistency(earlier: Head, { signal }: { signal?: AbortSignal } = {}): Promise<Consistency> {
    const name = partitionName(earlier.topic, Number(earlier.partition));
    const document = documentOf(
      await this.#call(name, ["CONSIST", name, `${BigInt(earlier.size)}`], signal),
      "CONSISTENCY",
    );
    return verifyConsistency(document, earlier, await this.#keysFor(name, document.head, earlier));
  }

  /** Closes the readers, waits for the appends that are under way, and ends the connections. */
  async close(): Promise<void> {
    do {
      for (const inbox of this.#inboxes) inbox.discard();
      await Promise.allSettled(this.#appends);
    } while (this.#inboxes.size);
    this.#brokers.close();
  }

  #call(subject: string, items: Item[], signal?: AbortSignal, since?: number): Promise<Reply> {
    return this.#brokers.call(subject, (connection: Connection) => connection.call(items), { signal, since });
  }

  async #append(topic: string, records: NewRecord[], options: AppendOptions): Promise<Appended> {
    const { batch, key, last } = batchOf(records, options);
    const state = this.#topics.get(checkedTopic(topic)) ?? {
      routed: Promise.resolve(),
      partitions: 0,
      countedAt: 0,
      turn: 0,
    };
    this.#topics.set(topic, state);
    const routed = state.routed.then(async () => {
      const partition = options.partition ?? (await this.#choose(topic, state, key, batch.since));
      const name = partitionName(topic, partition);
      const appender = this.#appenders.get(name) ?? new Appender(this.#brokers, name);
      this.#appenders.set(name, appender);
      return { partition, name, answer: appender.append(batch) };
    });
    state.routed = routed.catch(() => {});
    const { partition, name, answer } = await routed;
    const reply = await answer;
    const [first, offset, time] = [1, 2, 3].map((index) => asInteger(reply.code[index])) as [
      bigint,
      bigint,
      bigint,
    ];
    const hash = asText(reply.code[4]);
    if (offset - first + 1n !== BigInt(batch.count) || hash !== (await hashOf(offset, time, last))) {
      throw new RafkaError(
        "INTEGRITY",
        `${name} has acknowledged other records than those sent, at ${first}`,
      );
    }
    const appended = {
      partition,
      first,
      last: offset,
      time: Number(time),
      hash,
      position: `${offset + 1n}@${hash}`,
    };
    if (!options.receipt) return appended;
    const unproven = (why: string, cause?: unknown) =>
      new RafkaError(
        "UNPROVEN",
        `the records are stored in ${name} at ${first}, but have no receipt: ${why}`,
        {
          details: [`${first}`, `${offset}`],
          cause,
        },
      );
    if (!reply.data.some((line) => line.name === "RECEIPT")) {
      throw unproven(asText(reply.data.find((line) => line.name === "UNPROVEN")?.items[0] ?? "none came"));
    }
    const receipt = await this.#receipt(reply, name, offset).catch((error) => {
      throw hasCode(error, "INTEGRITY") ? error : unproven(error.message, error);
    });
    if (receipt.hash !== hash) throw new RafkaError("INTEGRITY", "the receipt is of another record");
    return { ...appended, receipt };
  }

  async #choose(topic: string, state: Topic, key: Uint8Array | null, since: number): Promise<number> {
    if (!state.partitions || since - state.countedAt > RECOUNT_MS) {
      const count = async (connection: Connection) => {
        const { data } = await connection.call(["LIST", toUtf8(topic)]);
        const line = data.find((one) => one.name === "TOPIC" && asText(one.items[0]) === topic);
        if (!line) throw new RafkaError("NONEXISTENT", `there is no topic ${topic} that this user may see`);
        return asList(line.items[2]).length;
      };
      state.partitions = await this.#brokers.call("", count, { since });
      state.countedAt = performance.now();
    }
    return key ? partitionOf(key, state.partitions) : state.turn++ % state.partitions;
  }

  async #receipt(reply: Reply, name: string, offset: bigint): Promise<Receipt> {
    const document = documentOf(reply, "RECEIPT");
    const receipt = await verifyReceipt(document, await this.#keysFor(name, document.head));
    if (
      `${receipt.head.topic}/${receipt.head.partition}` === name &&
      BigInt(receipt.offset) === BigInt(offset)
    ) {
      return receipt;
    }
    throw new RafkaError("INTEGRITY", `the receipt is not that of ${name} at ${offset}`);
  }

  /** Asks the leader that signed the heads: other brokers may not know a new key yet. */
  async #keysFor(name: string, ...heads: unknown[]): Promise<readonly string[]> {
    const isListed = (head: unknown) => this.#listedKeys.includes((head as Head | undefined)?.key ?? "");
    if (!this.#trusted && !heads.every(isListed)) this.#listedKeys = await this.#keysAt(name);
    return this.#trusted ?? this.#listedKeys;
  }

  /** Returns a new reader once a broker has accepted it. */
  async #open<T>(
    options: ReaderOptions,
    credit: number,
    make: (inbox: Inbox, onReady: () => void) => T,
  ): Promise<T> {
    const inbox = new Inbox(this.#brokers.fork(), options.credit ?? credit);
    const ready = new Deferred<void>();
    const reader = make(inbox, ready.resolve);
    this.#inboxes.add(inbox);
    const withdraw = onAbort(options.signal, () => inbox.discard(options.signal?.reason));
    onAbort(inbox.stopped, () => {
      withdraw();
      this.#inboxes.delete(inbox);
      ready.reject(inbox.stopped.reason);
    });
    await ready.promise;
    return reader;
  }
}

/** Encodes the records at once, so the caller may reuse its buffers. `last` is a copy of the last one's fields. */
function batchOf(records: NewRecord[], { partition, at, receipt }: AppendOptions) {
  if (!records.length || records.length > RECORDS_MAX) {
    throw new RangeError(`an append takes 1 to ${RECORDS_MAX} records, not ${records.length}`);
  }
  if (records.some((one) => typeof one !== "object" || ArrayBuffer.isView(one))) {
    throw new TypeError('a record is an object, such as { value: "text" }');
  }
  const all = records.map(fieldsOf);
  const copy = (bytes: Uint8Array | null) => bytes && new Uint8Array(bytes);
  const { key, value, headers } = all.at(-1) as Fields;
  const last = { key: copy(key), value: copy(value), headers: headers.map(copy) };
  if (partition === undefined && new Set(all.map((one) => one.key && toHex(one.key))).size > 1) {
    throw new TypeError("records with different keys need the option partition, or a call each");
  }
  if (partition === undefined && at !== undefined && !key) {
    throw new TypeError("the option at needs the option partition, or a key");
  }
  const now = Date.now();
  const items = all.map((one, index): Item[] => [
    ...["TIME", `${BigInt(records[index]?.time ?? now)}`, "VALUE", one.value],
    ...(one.key ? ["KEY", one.key] : []),
    ...(one.headers.length ? ["HEADERS", one.headers] : []),
  ]);
  const options = [...(at === undefined ? [] : ["AT", checkedPosition(at)]), ...(receipt ? ["RECEIPT"] : [])];
  const batch: Batch = { options, records: encode(items), count: all.length, since: performance.now() };
  return { batch, key: last.key, last };
}

function conditionsOf({ key, since, before }: SearchOptions): Item[] {
  const time = (name: string, value: Date | number | undefined) => {
    if (value === undefined) return [];
    const ms = value instanceof Date ? value.getTime() : value;
    if (Number.isSafeInteger(ms) && ms >= 0) return [name.toUpperCase(), `${ms}`];
    throw new RangeError(`${name} must be a Date from 1970 on, or its milliseconds, not ${value}`);
  };
  return [
    ...(key === undefined ? [] : ["KEY", fieldsOf({ key }).key]),
    ...time("since", since),
    ...time("before", before),
  ];
}

function documentOf(reply: Reply, name: string): Record<string, unknown> {
  const text = asText(reply.data.find((line) => line.name === name)?.items[0]);
  try {
    return { ...(parseDocument(text) as object) };
  } catch {
    throw new RafkaError("INTEGRITY", `the broker's ${name} is not JSON`);
  }
}
