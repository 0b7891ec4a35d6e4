/** What subscriptions and members of groups share: records that wait for the user, and the credit for them. */

import type { Brokers } from "./brokers.js";
import type { Connection, Standing } from "./connection.js";
import { deletedError, hasCode, protocolError, RafkaError } from "./errors.js";
import { type Cursor, type IncomingRecord, isOfTheLog, type StoredRecord } from "./records.js";
import { abortable, Deferred } from "./waiting.js";
import { asInteger, asText, type Data, type Item } from "./wire.js";

export interface ReaderOptions {
  /** Ends the reader, whose loop then throws the signal's reason. */
  signal?: AbortSignal;
  /** How far each broker may send ahead of the user, in records and KiB together; at most 16,384. */
  credit?: number;
}

const CREDIT_MAX = 16_384;

/** The credit of one connection: `unpaid` is the cost of its lines that wait, `due` of those that were taken. */
interface Account {
  unpaid: number;
  due: number;
}

/** A RECORD or VANISHED that waits. */
interface Arrival {
  record: IncomingRecord | undefined;
  /** Thrown when the line's turn comes. */
  loss?: RafkaError | undefined;
  /** Aborted when the line must no longer be handed out. */
  source: AbortSignal;
  onTaken?: () => void;
}

type Waiting = Arrival & { connection: Connection; cost: number };

/** The state of a reader. It has connections of its own, so a reader that is not read stalls no other. */
export class Inbox {
  readonly brokers: Brokers;
  readonly #stopping = new AbortController();
  readonly #credit: number;
  readonly #accounts = new WeakMap<Connection, Account>();
  #waiting: Waiting[] = [];
  #changed: Deferred<void> | undefined;

  constructor(brokers: Brokers, credit: number) {
    if (!Number.isInteger(credit) || credit < 1 || credit > CREDIT_MAX) {
      throw new RangeError(`the credit must be a whole number from 1 to ${CREDIT_MAX}`);
    }
    this.brokers = brokers;
    this.#credit = credit;
  }

  /** Its reason is the error that follows the waiting records. */
  get stopped(): AbortSignal {
    return this.#stopping.signal;
  }

  /** Starts an IDLE that lasts until `source` is aborted. `read` sees each line, and returns those that wait. */
  idle(
    connection: Connection,
    items: Item[],
    source: AbortSignal,
    read: (data: Data, standing: Standing) => Arrival | undefined,
  ): Promise<Standing> {
    let account = this.#accounts.get(connection);
    if (!account) {
      account = { unpaid: 0, due: 0 };
      this.#accounts.set(connection, account);
      connection.tell(["CREDIT", `${this.#credit}`]);
    }
    return connection.stand(["IDLE", ...items], "READY", source, (data, standing) => {
      const arrival = read(data, standing);
      if (!arrival) return;
      if (account.unpaid > 2 * CREDIT_MAX) throw protocolError("records without credit");
      const waiting = { ...arrival, connection, cost: 1 + (data.size >> 10) };
      account.unpaid += waiting.cost;
      if (arrival.source.aborted) return this.#repay(waiting);
      this.#waiting.push(waiting);
      this.#wake();
    });
  }

  /** Reads a partition from a cursor until `source` is aborted, resuming after every cut. */
  follow(
    cursor: Cursor,
    source: AbortSignal,
    onTaken: (position: string) => void,
    onReady?: () => void,
  ): void {
    let untaken = 0;
    let drained: Deferred<void> | undefined;
    const take = (position: string) => {
      onTaken(position);
      if (--untaken === 0) drained?.resolve();
    };
    const start = (connection: Connection) =>
      this.idle(connection, [cursor.name, cursor.position], source, (data) => {
        if (data.name === "READY") {
          if (cursor.position === "*") {
            cursor.position = `${asInteger(data.items[0])}`;
            onTaken(cursor.position);
          }
          onReady?.();
        }
        if (!isOfTheLog(data)) return undefined;
        const first = cursor.offset;
        const record = cursor.advance(data);
        // Offset 0 stands for the oldest record that is left.
        const isLoss = !record && first > 0n && asText(data.items[2]).toUpperCase() === "DELETED";
        const loss = isLoss ? deletedError(cursor.name, first, cursor.offset - 1n) : undefined;
        const { position } = cursor;
        untaken++;
        return { record, loss, source, onTaken: () => take(position) };
      });
    // A new connection has new credit, so the lines of the last one must be taken first.
    const onEnd = () => {
      drained = untaken ? new Deferred() : undefined;
      return drained?.promise;
    };
    this.supervise(this.brokers.keep(cursor.name, source, start, onEnd), source);
  }

  /** Ends the reader if a task fails before its source is aborted. */
  supervise(task: Promise<unknown>, source: AbortSignal): void {
    task.catch((error) => {
      if (!source.aborted) this.stop(error);
    });
  }

  /** Drops the lines whose source is aborted. */
  sweep(): void {
    for (const waiting of this.#waiting) if (waiting.source.aborted) this.#repay(waiting);
    this.#waiting = this.#waiting.filter((waiting) => !waiting.source.aborted);
  }

  async take(signal: AbortSignal | undefined): Promise<IncomingRecord> {
    for (;;) {
      signal?.throwIfAborted();
      const first = this.#waiting[0];
      if (!first) {
        this.stopped.throwIfAborted();
        this.#changed ??= new Deferred();
        await abortable(this.#changed.promise, signal);
        continue;
      }
      await first.record?.check().catch((error) => this.discard(error));
      if (this.#waiting[0] !== first) continue;
      this.#waiting.shift();
      this.#repay(first);
      first.onTaken?.();
      if (first.loss) throw first.loss;
      if (first.record) return first.record;
    }
  }

  /** Ends the reader after the records that wait. */
  stop(reason: unknown): void {
    this.#stopping.abort(reason);
    this.brokers.close();
    this.#wake();
  }

  /** Ends the reader now. */
  discard(reason: unknown = new RafkaError("CLOSED", "the reader is closed")): void {
    this.#waiting = [];
    this.stop(reason);
  }

  #repay({ connection, cost }: Waiting): void {
    const account = this.#accounts.get(connection) as Account;
    account.unpaid -= cost;
    account.due += cost;
    if (account.due * 4 < this.#credit) return;
    connection.tell(["CREDIT", `${account.due}`]);
    account.due = 0;
  }

  #wake(): void {
    this.#changed?.resolve();
    this.#changed = undefined;
  }
}

/** Records to loop over with `for await`. Leaving the loop closes the reader, and closing it ends the loop. */
export abstract class Reader<T extends StoredRecord = StoredRecord> implements AsyncIterable<T> {
  readonly #inbox: Inbox;

  /** @internal */
  constructor(inbox: Inbox) {
    this.#inbox = inbox;
  }

  /**
   * Waits for the next record. The signal ends only this wait, and no record is lost by it.
   * It throws `DELETED` if records were deleted unread. The next call goes on after them.
   */
  receive(options: { signal?: AbortSignal } = {}): Promise<T> {
    return this.#inbox.take(options.signal) as Promise<StoredRecord> as Promise<T>;
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<T, void> {
    try {
      for (;;) yield await this.receive();
    } catch (error) {
      if (!hasCode(error, "CLOSED")) throw error;
    } finally {
      this.close();
    }
  }

  /** Ends the reader's connections. A member thereby leaves its group. */
  close(): void {
    this.#inbox.discard();
  }
}

/** The records of one partition, each once and in order. */
export class Subscription extends Reader {
  #position: string;

  /** @internal */
  constructor(inbox: Inbox, cursor: Cursor, onReady: () => void) {
    super(inbox);
    this.#position = cursor.position;
    const onTaken = (position: string) => {
      this.#position = position;
    };
    inbox.follow(cursor, inbox.stopped, onTaken, onReady);
  }

  /** The position after the records that were handed out, from which a later subscription can go on. */
  get position(): string {
    return this.#position;
  }
}
