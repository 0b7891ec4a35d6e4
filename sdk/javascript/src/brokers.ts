/** Connections to a cluster, and the rules for finding a broker and trying again. */

import { Connection, type ConnectionOptions, type Standing, TIMEOUT_MS } from "./connection.js";
import { CertificateError, hasCode, RafkaError } from "./errors.js";
import { sibling } from "./transport.js";
import { abortable, after, onAbort, sleep } from "./waiting.js";

const [PAUSE_MIN_MS, PAUSE_MAX_MS] = [20, 1000];
/** How long a broker may take to learn of a new topic. */
const NEW_TOPIC_MS = 1000;
const ADDRESSES_MAX = 1000;

interface Limits {
  signal?: AbortSignal | undefined;
  /** When the timeout began, by `performance.now()`. */
  since?: number;
  /** Further codes after which the call is repeated. */
  repeatAfter?: string[];
}

/** A *subject* is what one broker serves: a partition such as "orders/0", a group, or "" for anything. */
export class Brokers {
  readonly #options: ConnectionOptions;
  readonly #addresses: string[];
  readonly #routes = new Map<string, string>();
  readonly #connections = new Map<string, Connection>();
  readonly #calls = new Set<AbortController>();
  readonly #forks = new Set<Brokers>();
  #parent: Brokers | undefined;
  /** Selects the address for subjects without a route. */
  #turn = 0;
  #closed: RafkaError | undefined;

  constructor(addresses: readonly string[], options: ConnectionOptions) {
    this.#addresses = [...addresses];
    this.#options = options;
  }

  get timeout(): number {
    return this.#options.timeout ?? TIMEOUT_MS;
  }

  /** Returns the same cluster with connections of its own. They end when this one is closed, at the latest. */
  fork(): Brokers {
    if (this.#closed) throw this.#closed;
    const fork = new Brokers(this.#addresses, this.#options);
    fork.#turn = this.#turn;
    fork.#parent = this;
    this.#forks.add(fork);
    return fork;
  }

  /** Repeats an attempt at the subject's broker until it succeeds, fails for good or runs out of time. */
  async call<T>(
    subject: string,
    attempt: (connection: Connection) => Promise<T>,
    limits: Limits = {},
  ): Promise<T> {
    if (this.#closed) throw this.#closed;
    const { signal, since = performance.now(), repeatAfter = [] } = limits;
    const { timeout } = this;
    const call = new AbortController();
    let cause: RafkaError | undefined;
    const expire = () => {
      const why = cause ? `: ${cause.message}` : "";
      call.abort(
        new RafkaError("UNAVAILABLE", `the call did not succeed within ${timeout} ms${why}`, { cause }),
      );
    };
    const left = since + timeout - performance.now();
    const timer = after(left, expire);
    if (left <= 0) expire();
    const withdraw = onAbort(signal, () => call.abort(signal?.reason));
    this.#calls.add(call);
    try {
      for (let failures = 0; ; failures++) {
        call.signal.throwIfAborted();
        const connection = this.#connection(subject);
        try {
          await abortable(connection.ready, call.signal);
          const result = await abortable(attempt(connection), call.signal);
          this.#routes.set(subject, connection.address);
          return result;
        } catch (error) {
          call.signal.throwIfAborted();
          if (error instanceof RafkaError && error.maybeStored) throw error;
          const isYoung = performance.now() - since < Math.min(NEW_TOPIC_MS, timeout / 2);
          const codes = isYoung ? ["NONEXISTENT", ...repeatAfter] : repeatAfter;
          if (!this.#reroute(subject, connection, error) && !hasCode(error, ...codes)) throw error;
          cause = error as RafkaError;
        }
        const pause = Math.min(PAUSE_MIN_MS * 2 ** (failures - 1), PAUSE_MAX_MS);
        if (failures) await sleep(pause * (0.5 + Math.random() / 2), call.signal);
      }
    } finally {
      clearTimeout(timer);
      withdraw();
      this.#calls.delete(call);
    }
  }

  /** Keeps a standing command running until `stop`. Each new start waits for `onEnd`, and has the whole timeout. */
  async keep(
    subject: string,
    stop: AbortSignal,
    start: (connection: Connection) => Promise<Standing>,
    onEnd: () => unknown,
  ): Promise<never> {
    for (;;) {
      const standing = await this.call(subject, start, { signal: stop, repeatAfter: ["FENCED"] });
      let mayStart: unknown;
      try {
        await abortable(standing.ended, stop);
      } catch (error) {
        if (!this.#reroute(subject, standing.connection, error) && !hasCode(error, "FENCED")) throw error;
      } finally {
        mayStart = onEnd();
      }
      await abortable(Promise.resolve(mayStart), stop);
      await sleep(PAUSE_MIN_MS, stop);
    }
  }

  close(): void {
    this.#closed ??= new RafkaError("CLOSED", "the client or the reader is closed");
    if (this.#parent) this.#parent.#forks.delete(this);
    for (const fork of this.#forks) fork.close();
    for (const call of this.#calls) call.abort(this.#closed);
    for (const connection of this.#connections.values()) connection.close(this.#closed);
  }

  #connection(subject: string): Connection {
    const address = this.#routes.get(subject) ?? this.#anyAddress();
    let connection = this.#connections.get(address);
    if (!connection || connection.isClosed) {
      connection = new Connection(address, this.#options);
      this.#connections.set(address, connection);
    }
    return connection;
  }

  #anyAddress(): string {
    return this.#addresses[this.#turn % this.#addresses.length] as string;
  }

  /** Returns whether another attempt may mend the error, and notes where it should go. */
  #reroute(subject: string, connection: Connection, error: unknown): boolean {
    if (hasCode(error, "REFERRAL")) {
      const [, host = "", port = ""] = error.details;
      const address = sibling(connection.address, host, port);
      this.#routes.set(subject, address);
      if (!this.#addresses.includes(address) && this.#addresses.length < ADDRESSES_MAX) {
        this.#addresses.push(address);
      }
      return true;
    }
    if (!hasCode(error, "UNAVAILABLE") || error instanceof CertificateError) return false;
    this.#routes.delete(subject);
    if (connection.address === this.#anyAddress()) this.#turn = (this.#turn + 1) % this.#addresses.length;
    return true;
  }
}
