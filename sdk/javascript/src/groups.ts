/** Members of consumer groups and share groups. */

import type { Brokers } from "./brokers.js";
import { toHex, toUtf8 } from "./bytes.js";
import type { Connection, Standing } from "./connection.js";
import { hasCode, protocolError, RafkaError } from "./errors.js";
import { type Inbox, Reader, type ReaderOptions } from "./reader.js";
import { Cursor, checkedTopic, IncomingRecord, type StoredRecord } from "./records.js";
import { onAbort, sleep } from "./waiting.js";
import { asInteger, asList, asText, type Data, type Item } from "./wire.js";

export interface MemberOptions extends ReaderOptions {
  /** Where a partition without a stored position is read from. The default is "start". */
  from?: "start" | "end";
  /** Called before partitions such as "orders/0" pass to another member: the last chance to `store()`. */
  onRevoke?: (partitions: string[]) => void | Promise<void>;
}

/** A record of a share group. */
export interface Delivery extends StoredRecord {
  /** 1 the first time. */
  readonly deliveries: number;
}

const STORE_PAUSE_MS = 100;
/** The most IDLEs for share groups that a broker takes on one connection. */
const LANE_PARTITIONS_MAX = 16;

interface Roles {
  /** Begins to read a partition, until `source` is aborted. */
  read(name: string, source: AbortSignal, join: Standing): void;
  /** Completes an assignment, after the revoked partitions have stopped. */
  settle?(revoked: string[], generation: string, join: Standing): Promise<void>;
  onLost?(): void;
  onJoined(): void;
}

/** Keeps a JOIN running, and the partitions that are read equal to its assignment. */
function keepMembership(
  inbox: Inbox,
  group: string,
  topics: readonly string[],
  roles: Roles,
  ...options: Item[]
) {
  const member = toUtf8(toHex(crypto.getRandomValues(new Uint8Array(16))));
  const listed = topics.map((topic) => toUtf8(checkedTopic(topic)));
  const items = ["JOIN", toUtf8(group), listed, ...options, "MEMBER", member];
  const sources = new Map<string, AbortController>();
  const drop = (names: string[]) => {
    for (const name of names) {
      sources.get(name)?.abort();
      sources.delete(name);
    }
    inbox.sweep();
  };
  const ended = new WeakSet<Standing>();
  let changes = Promise.resolve();
  const change = async (generation: string, names: Set<string>, join: Standing) => {
    if (ended.has(join)) return;
    const revoked = [...sources.keys()].filter((name) => !names.has(name));
    drop(revoked);
    await roles.settle?.(revoked, generation, join);
    for (const name of names) {
      if (sources.has(name) || ended.has(join)) continue;
      const source = new AbortController();
      sources.set(name, source);
      roles.read(name, source.signal, join);
    }
  };
  let current: Standing | undefined;
  const receive = (data: Data, join: Standing) => {
    if (data.name !== "ASSIGNED") return;
    const [generation, names] = [
      `${asInteger(data.items[0])}`,
      new Set(asList(data.items[1]).map(asPartition)),
    ];
    current = join;
    changes = changes.then(() => change(generation, names, join)).catch((error) => inbox.stop(error));
    roles.onJoined();
  };
  const lose = () => {
    if (current) ended.add(current);
    drop([...sources.keys()]);
    roles.onLost?.();
  };
  const start = (connection: Connection) => connection.stand(items, "ASSIGNED", inbox.stopped, receive);
  inbox.supervise(inbox.brokers.keep(`group ${group}`, inbox.stopped, start, lose), inbox.stopped);
}

function asPartition(item: Item): string {
  if (/^[\w.-]+\/\d+$/.test(asText(item))) return asText(item);
  throw protocolError("an assignment names no partition");
}

/** A partition of a member: the positions that the user has reached and that the group has. */
interface Progress {
  join: Standing;
  taken?: string;
  stored?: string;
}

/** A member of a consumer group. Records after the stored position may be read again, by any member. */
export class GroupMember extends Reader {
  readonly #inbox: Inbox;
  readonly #group: string;
  readonly #progress = new Map<string, Progress>();
  #hasLostProgress = false;
  #storing: Promise<unknown> = Promise.resolve();

  /** @internal */
  constructor(
    inbox: Inbox,
    group: string,
    topics: readonly string[],
    options: MemberOptions,
    onJoined: () => void,
  ) {
    super(inbox);
    this.#inbox = inbox;
    this.#group = group;
    keepMembership(inbox, group, topics, {
      read: (name, source, join) => inbox.supervise(this.#read(name, source, join, options), source),
      settle: async (revoked, generation, join) => {
        if (revoked.length) await options.onRevoke?.(revoked);
        await this.#storing;
        this.#forget(revoked);
        join.connection.tell(["CONFIRM", join.tag, generation]);
      },
      onLost: () => this.#forget([...this.#progress.keys()]),
      onJoined,
    });
  }

  /** Before it throws `DELETED`, it stores that partition's position, so that a restart does not fail again. */
  override async receive(options: { signal?: AbortSignal } = {}): Promise<StoredRecord> {
    try {
      return await super.receive(options);
    } catch (error) {
      if (hasCode(error, "DELETED")) await this.#storeAfterLoss(error.details[0] as string);
      throw error;
    }
  }

  async #storeAfterLoss(name: string): Promise<void> {
    const progress = this.#progress.get(name);
    if (!progress) return;
    const position = progress.taken;
    // If this fails, the loss is only reported again.
    this.#storing = this.#storing.then(() => this.#store(name, progress, position)).catch(() => {});
    await this.#storing;
  }

  /**
   * Stores the positions after all records that were handed out. It returns false if the member has lost a
   * partition before that, whose records will then be read again.
   */
  store(): Promise<boolean> {
    const reached = [...this.#progress].map(([name, progress]) => ({
      name,
      progress,
      position: progress.taken,
    }));
    const done = this.#storing.then(async () => {
      this.#inbox.stopped.throwIfAborted();
      const results = await Promise.all(
        reached.map((one) => this.#store(one.name, one.progress, one.position)),
      );
      const isComplete = !this.#hasLostProgress && !results.includes(false);
      this.#hasLostProgress = false;
      return isComplete;
    });
    this.#storing = done.catch(() => {});
    return done;
  }

  async #store(name: string, progress: Progress, position: string | undefined): Promise<boolean> {
    const since = performance.now();
    while (position && position !== progress.stored) {
      if (this.#progress.get(name) !== progress) return false;
      try {
        // Only on the connection of the JOIN is the STORE of a former member refused.
        await progress.join.connection.call(["STORE", name, toUtf8(this.#group), position]);
        progress.stored = position;
      } catch (error) {
        if (hasCode(error, "FENCED", "REFERRAL")) return false;
        if (!hasCode(error, "UNAVAILABLE") || performance.now() - since > this.#inbox.brokers.timeout)
          throw error;
        await sleep(STORE_PAUSE_MS, this.#inbox.stopped);
      }
    }
    return true;
  }

  async #read(name: string, source: AbortSignal, join: Standing, { from }: MemberOptions): Promise<void> {
    const { code } = await this.#inbox.brokers.call(
      `group ${this.#group}`,
      (connection) => connection.call(["POSITION", name, toUtf8(this.#group)]),
      { signal: source },
    );
    source.throwIfAborted();
    const position = code[1] === null ? (from === "end" ? "*" : "0") : asText(code[1]);
    if (!/^[\w@*]+$/.test(position)) throw protocolError("a stored position is malformed");
    const progress: Progress = { join };
    this.#progress.set(name, progress);
    this.#inbox.follow(new Cursor(name, position), source, (taken) => {
      progress.taken = taken;
    });
  }

  #forget(names: string[]): void {
    for (const name of names) {
      const progress = this.#progress.get(name);
      this.#hasLostProgress ||= progress?.taken !== progress?.stored;
      this.#progress.delete(name);
    }
  }
}

/** Connections of a share member, and the number of partitions that it reads through them. */
interface Lane {
  brokers: Brokers;
  partitions: number;
}

/** A member of a share group. Each record is locked for it until it is settled, or its lock expires. */
export class ShareMember extends Reader<Delivery> {
  readonly #inbox: Inbox;
  readonly #lanes: Lane[] = [];
  /** The IDLE that holds each record, with a signal of its end. */
  readonly #holders = new WeakMap<StoredRecord, { idle: Standing; ended: AbortSignal }>();

  /** @internal */
  constructor(inbox: Inbox, group: string, topics: readonly string[], onJoined: () => void) {
    super(inbox);
    this.#inbox = inbox;
    keepMembership(
      inbox,
      group,
      topics,
      { read: (name, source) => this.#read(name, group, source), onJoined },
      "SHARE",
    );
  }

  /** Accepts a record. Like the other three, it throws `NOTHELD` if the member no longer holds it. */
  ack(record: Delivery): Promise<void> {
    return this.#settle(record, "ACK");
  }

  /** Releases a record for another delivery. */
  nack(record: Delivery): Promise<void> {
    return this.#settle(record, "NACK");
  }

  /** Gives a record up, which makes it a dead letter. */
  reject(record: Delivery): Promise<void> {
    return this.#settle(record, "NACK", "REJECT");
  }

  /** Renews a record's lock. */
  extend(record: Delivery): Promise<void> {
    return this.#settle(record, "EXTEND");
  }

  #read(name: string, group: string, source: AbortSignal): void {
    // The end of an IDLE releases its records, so those that wait must not be handed out.
    let held = new AbortController();
    const release = () => {
      held.abort();
      held = new AbortController();
      this.#inbox.sweep();
    };
    const start = (connection: Connection) => {
      const ended = held.signal;
      return this.#inbox.idle(connection, [name, "SHARE", toUtf8(group)], source, (data, idle) => {
        if (data.name !== "RECORD") return undefined;
        const deliveries = Number(asInteger(data.items[6]));
        const record = Object.assign(new IncomingRecord(name, data.items), { deliveries });
        this.#holders.set(record, { idle, ended });
        return { record, source: ended };
      });
    };
    const lane = this.#laneWithRoom();
    lane.partitions++;
    onAbort(source, () => {
      lane.partitions--;
      release();
    });
    this.#inbox.supervise(lane.brokers.keep(name, source, start, release), source);
  }

  #laneWithRoom(): Lane {
    let lane = this.#lanes.find((one) => one.partitions < LANE_PARTITIONS_MAX);
    if (!lane) {
      lane = { brokers: this.#inbox.brokers.fork(), partitions: 0 };
      this.#lanes.push(lane);
    }
    return lane;
  }

  async #settle(record: Delivery, name: string, ...options: Item[]): Promise<void> {
    const holder = this.#holders.get(record);
    if (!holder || holder.ended.aborted) {
      throw new RafkaError("NOTHELD", `the member does not hold the record at ${record.offset}`);
    }
    await holder.idle.connection.call([name, holder.idle.tag, ...options, record.hash]);
  }
}
