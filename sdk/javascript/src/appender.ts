/** The APPENDs to one partition, stored once and in order. */

import type { Brokers } from "./brokers.js";
import type { Bytes } from "./bytes.js";
import type { Connection, Reply } from "./connection.js";
import { asMaybeStored, hasCode, RafkaError } from "./errors.js";
import { Deferred } from "./waiting.js";
import { asInteger } from "./wire.js";

/** The broker recognises a repeat of a producer's last five APPENDs. */
const OPEN_MAX = 5;
const SEQUENCES = 2 ** 31;

/** `records` are encoded, and `since` is the time of the call. */
export interface Batch {
  options: string[];
  records: Bytes;
  count: number;
  since: number;
}

interface Entry extends Batch {
  result: Deferred<Reply>;
  next?: Entry;
  /** The items of SEQUENCE, once it has been sent. */
  sequence?: string[];
  /** Its latest attempt, unless it has to be sent. */
  answer?: Promise<Reply>;
  stored?: Reply;
  /** The number of its attempts that may have stored it. */
  doubts: number;
  /** Set if it must not be sent again, although it may not be stored. */
  abandoned?: unknown;
}

interface Producer {
  identity: string[];
  sequence: number;
  /** A broker takes any number from an unknown producer, so until then a later APPEND could overtake the first. */
  isKnown: boolean;
  /** Whether a refusal explains why the broker does not expect the next number. */
  hasGap: boolean;
}

/** Only the oldest entry is judged. The failures of the others may be mere consequences of its own. */
export class Appender {
  readonly #brokers: Brokers;
  readonly #name: string;
  #oldest: Entry | undefined;
  #newest: Entry | undefined;
  #producer: Producer | undefined;
  /** Set while further entries may be sent. */
  #connection: Connection | undefined;

  constructor(brokers: Brokers, name: string) {
    this.#brokers = brokers;
    this.#name = name;
  }

  append(batch: Batch): Promise<Reply> {
    const entry: Entry = { ...batch, result: new Deferred(), doubts: 0 };
    const before = this.#newest;
    this.#newest = entry;
    if (before) {
      before.next = entry;
      this.#send();
    } else {
      this.#oldest = entry;
      void this.#run();
    }
    return entry.result.promise;
  }

  async #run(): Promise<void> {
    while (this.#oldest) {
      const entry = this.#oldest;
      try {
        if (entry.abandoned && !entry.stored) throw entry.abandoned;
        entry.result.resolve(entry.stored ?? (await this.#settle(entry)));
      } catch (error) {
        entry.result.reject(entry.doubts ? asMaybeStored(error) : error);
      }
      this.#oldest = entry.next;
    }
    this.#newest = this.#connection = undefined;
  }

  async #settle(entry: Entry): Promise<Reply> {
    // An attempt that outlives its timeout must leave the later entries alone.
    const call = { isOver: false };
    try {
      const attempt = (connection: Connection) => this.#attempt(entry, connection, call);
      return await this.#brokers.call(this.#name, attempt, { since: entry.since, repeatAfter: ["SEQUENCE"] });
    } catch (error) {
      this.#connection = undefined;
      if (entry.sequence && hasCode(error, "UNAVAILABLE")) {
        // It may yet arrive, and those behind it too: under a new producer they could be stored twice.
        const abandoned = new RafkaError("UNAVAILABLE", `an earlier append failed: ${error.message}`);
        for (const other of this.#window()) if (other.sequence) other.abandoned = abandoned;
        this.#producer = undefined;
      } else if (entry.sequence && !entry.next?.sequence) {
        this.#producer = undefined;
      } else if (entry.sequence && this.#producer && !hasCode(error, "SEQUENCE")) {
        this.#producer.hasGap = true;
      }
      throw error;
    } finally {
      call.isOver = true;
    }
  }

  async #attempt(entry: Entry, connection: Connection, call: { isOver: boolean }): Promise<Reply> {
    if (!this.#producer) {
      const { code } = await connection.call(["PRODUCER"]);
      if (call.isOver) throw new RafkaError("UNAVAILABLE", "the call is over");
      this.#producer = {
        identity: [`${asInteger(code[1])}`, `${asInteger(code[2])}`],
        sequence: 0,
        isKnown: false,
        hasGap: false,
      };
    }
    const producer = this.#producer;
    this.#connection = connection;
    this.#send();
    try {
      const reply = await (entry.answer as Promise<Reply>);
      producer.isKnown = true;
      return reply;
    } catch (error) {
      if (!call.isOver) this.#connection = undefined;
      await Promise.allSettled(this.#window().map((one) => one.answer));
      const isUnexpected = hasCode(error, "SEQUENCE");
      // A broker that has forgotten the producer cannot tell a repeat, and a new producer could double it.
      const isUndecidable = isUnexpected && entry.doubts > 0 && !producer.hasGap;
      if (!call.isOver) this.#rewind(isUnexpected && !isUndecidable);
      throw isUndecidable ? asMaybeStored(error) : error;
    }
  }

  /** Sends the entries of the window that wait. */
  #send(): void {
    const [connection, producer] = [this.#connection, this.#producer];
    if (!connection || !producer) return;
    for (const entry of this.#window().slice(0, producer.isKnown ? OPEN_MAX : 1)) {
      if (entry.answer) continue;
      if (!entry.sequence) {
        entry.sequence = [...producer.identity, `${producer.sequence}`];
        producer.sequence = (producer.sequence + entry.count) % SEQUENCES;
      }
      const items = ["APPEND", this.#name, ...entry.options, "SEQUENCE", ...entry.sequence];
      entry.doubts++;
      entry.answer = connection.call(items, entry.records).then(
        (reply) => {
          entry.stored = reply;
          return reply;
        },
        (error) => {
          if (!connection.isClosed && !hasCode(error, "REFERRAL", "UNAVAILABLE")) entry.doubts--;
          throw error;
        },
      );
      entry.answer.catch(() => {});
    }
  }

  /** Makes the entries that are not stored wait again. */
  #rewind(needsNewProducer: boolean): void {
    if (needsNewProducer) this.#producer = undefined;
    for (const entry of this.#window().filter((one) => !one.stored)) {
      entry.answer = undefined;
      if (needsNewProducer) [entry.sequence, entry.doubts] = [undefined, 0];
    }
  }

  #window(): Entry[] {
    const entries: Entry[] = [];
    for (let entry = this.#oldest; entry && entries.length < OPEN_MAX; entry = entry.next)
      entries.push(entry);
    return entries;
  }
}
