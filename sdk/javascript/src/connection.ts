/** One connection: its greeting, its logins, and its commands by their tags. */

import { type Bytes, concat, fromBase64, fromUtf8, toBase64, toUtf8 } from "./bytes.js";
import { canDeflate, deflated } from "./deflate.js";
import { protocolError, RafkaError } from "./errors.js";
import { begin, type Sasl } from "./sasl.js";
import { dial, type Receiver, type TlsOptions, type Transport } from "./transport.js";
import { after, Deferred, onAbort } from "./waiting.js";
import {
  asInteger,
  asText,
  type Completion,
  type Data,
  encode,
  type Item,
  RESPONSE_BYTES_MAX,
  type Response,
  ResponseParser,
} from "./wire.js";

export interface ConnectionOptions {
  tls?: TlsOptions | boolean;
  sasl?: Sasl;
  /** For the broker's quotas and log output. */
  clientId?: string;
  /** Deflates both directions of each connection. A browser ignores this. */
  compress?: boolean;
  /** The milliseconds within which a call ends, with all its attempts. The default is 30,000. */
  timeout?: number;
}

/** What a command that ended with OK has brought. */
export interface Reply {
  code: Item[];
  data: Data[];
}

/** A running IDLE or JOIN. `ended` resolves after DONE, and rejects if the broker ends it. */
export interface Standing {
  tag: string;
  connection: Connection;
  ended: Promise<unknown>;
}

interface OpenCommand {
  completion: Deferred<Item[]>;
  receive(data: Data): void;
  /** Runs at an OK, before the bytes behind that are read. */
  onOk?(): void;
}

export const TIMEOUT_MS = 30_000;
const NOOP_MS = 5000;
const LIFETIME_USED = 0.7;
const EOL = toUtf8("\r\n");

export class Connection {
  /** Resolves once the client is logged in. */
  readonly ready: Promise<void>;
  readonly #options: ConnectionOptions;
  readonly #parser = new ResponseParser((response) => this.#receive(response));
  #transport: Transport;
  #receiver: Receiver = {
    data: (chunk) => {
      try {
        if (!this.isClosed) this.#parser.push(chunk);
        this.#watch();
      } catch (error) {
        this.close(error);
      }
    },
    end: (error) => this.close(error),
  };
  readonly #greeting = new Deferred<Item[]>();
  readonly #open = new Map<string, OpenCommand>();
  /** The tags for which the broker must speak soon; "*" is the greeting's. */
  readonly #owed = new Set(["*"]);
  #tags = 0;
  #failure: unknown;
  /** During a login, the broker would take another command for the answer to its challenge. */
  #heldBack: Bytes[] | undefined;
  #onChallenge: ((text: string) => void) | undefined;
  readonly #timers: Partial<Record<"silence" | "noop" | "login", ReturnType<typeof after>>> = {};

  constructor(
    readonly address: string,
    options: ConnectionOptions,
  ) {
    this.#options = options;
    this.#transport = dial(address, options.tls, {
      data: (chunk) => this.#receiver.data(chunk),
      end: (error) => this.#receiver.end(error),
    });
    this.#watch();
    this.ready = this.#greet();
    this.ready.catch((error) => this.close(error));
  }

  get isClosed(): boolean {
    return this.#failure !== undefined;
  }

  /** Sends a command, and rejects unless it ends with OK. `encoded` are further items. */
  async call(items: Item[], encoded?: Bytes): Promise<Reply> {
    const data: Data[] = [];
    let size = 0;
    const { completion } = this.#start(items, encoded, (line) => {
      size += line.size + 256; // what a line takes beside its bytes
      if (size > RESPONSE_BYTES_MAX) throw protocolError("the data of a command has over 256 MiB");
      data.push(line);
    });
    return { code: await completion, data };
  }

  /** Sends a command whose answer does not matter. */
  tell(items: Item[]): void {
    this.call(items).catch(() => {});
  }

  /** Starts a standing command, which lasts until `stop`. Resolves with its first line of the name `first`. */
  stand(
    items: Item[],
    first: string,
    stop: AbortSignal,
    receive: (data: Data, standing: Standing) => void,
  ): Promise<Standing> {
    const begun = new Deferred<Standing>();
    const { tag, completion } = this.#start(items, undefined, (data) => {
      receive(data, standing);
      if (data.name === first && this.#owed.delete(tag)) begun.resolve(standing);
    });
    const standing = { tag, connection: this, ended: completion };
    const withdraw = onAbort(stop, () => this.tell(["DONE", tag]));
    completion.then(() => begun.resolve(standing), begun.reject).finally(withdraw);
    if (!this.#timers.noop) this.#keepAlive();
    return begun.promise;
  }

  /** Fails all open commands with the reason. */
  close(reason: unknown): void {
    if (this.isClosed) return;
    this.#failure = reason;
    this.#transport.close();
    for (const timer of Object.values(this.#timers)) clearTimeout(timer);
    this.#greeting.reject(reason);
    for (const command of this.#open.values()) command.completion.reject(reason);
    this.#open.clear();
  }

  #start(items: Item[], encoded: Bytes | undefined, receive: (data: Data) => void, onOk?: () => void) {
    if (this.isClosed) throw this.#failure;
    const tag = `c${++this.#tags}`;
    const bytes = concat([toUtf8(tag), encode(items), ...(encoded ? [encoded] : []), EOL]);
    const completion = new Deferred<Item[]>();
    this.#open.set(tag, { completion, receive, onOk });
    this.#owed.add(tag);
    if (this.#owed.size === 1) this.#watch();
    if (this.#heldBack) this.#heldBack.push(bytes);
    else this.#transport.send(bytes);
    return { tag, completion: completion.promise };
  }

  #receive(response: Response): void {
    if (response.kind === "data") {
      this.#open.get(response.tag)?.receive(response);
    } else if (response.kind === "challenge") {
      if (!this.#onChallenge) throw protocolError("a challenge outside a login");
      this.#onChallenge(response.text);
    } else if (response.tag === "*") {
      if (response.status !== "OK") throw failureOf(response);
      this.#owed.delete("*");
      this.#greeting.resolve(response.code);
    } else {
      const command = this.#open.get(response.tag);
      if (!command) throw protocolError(`a completion for the unknown tag ${response.tag.slice(0, 32)}`);
      if (response.status === "OK") {
        command.onOk?.();
        command.completion.resolve(response.code);
      } else {
        command.completion.reject(failureOf(response));
      }
      this.#open.delete(response.tag);
      this.#owed.delete(response.tag);
    }
  }

  /** Gives a broker that owes an answer half of the timeout, so that a call has time for another. */
  #watch(): void {
    clearTimeout(this.#timers.silence);
    if (!this.#owed.size || this.isClosed) return;
    const ms = (this.#options.timeout ?? TIMEOUT_MS) / 2;
    this.#timers.silence = after(ms, () => {
      const hint = this.#owed.has("*") ? "; is it a native listener, and does it need TLS?" : "";
      this.close(new RafkaError("UNAVAILABLE", `${this.address} was silent for ${ms} ms${hint}`));
    });
  }

  #keepAlive(): void {
    this.#timers.noop = after(NOOP_MS, () => {
      this.tell(["NOOP"]);
      this.#keepAlive();
    });
  }

  async #greet(): Promise<void> {
    const capabilities = (await this.#greeting.promise).map((item) => String(item).toUpperCase());
    if (!capabilities.includes("RAFKA1")) throw protocolError(`${this.address} does not speak RAFKA1`);
    const { sasl, clientId, compress } = this.#options;
    const offered = capabilities.filter((one) => one.startsWith("AUTH=")).map((one) => one.slice(5));
    if (sasl ? !offered.includes(sasl.mechanism) : offered.length) {
      const message = `${this.address} takes ${offered.length ? `a login by ${offered.join(" or ")}` : "no login"}`;
      throw new RafkaError(sasl ? "AUTHENTICATIONFAILED" : "LOGIN", `${message}: check the option sasl`);
    }
    if (sasl) await this.#logIn(sasl);
    if (compress && canDeflate() && capabilities.includes("COMPRESS=DEFLATE")) await this.#compress();
    if (clientId) await this.call(["ID", toUtf8(clientId)]);
  }

  /** After a refusal the connection stays as it is. */
  async #compress(): Promise<void> {
    const onOk = () => {
      this.#transport = this.#receiver = deflated(this.#transport, this.#receiver);
      this.#receiver.data(this.#parser.takeUnread());
    };
    const { completion } = this.#start(["COMPRESS", "DEFLATE"], undefined, () => {}, onOk);
    await completion.catch((error) => {
      if (this.isClosed) throw error;
    });
  }

  async #logIn(sasl: Sasl): Promise<void> {
    const exchange = await begin(sasl);
    const base64 = (text: string) => toBase64(toUtf8(text));
    const respond = async (challenge: string) => {
      const answer = await exchange.answer(decoded(challenge));
      this.#transport.send(toUtf8(`${base64(answer)}\r\n`));
    };
    this.#onChallenge = (challenge) => respond(challenge).catch((error) => this.close(error));
    const reply = this.call(["AUTHENTICATE", sasl.mechanism, base64(exchange.first)]);
    const heldBack: Bytes[] = [];
    this.#heldBack = heldBack;
    const { code, data } = await reply;
    const last = data.find((line) => line.name === "SASL");
    exchange.verify(last && decoded(asText(last.items[0])));
    this.#heldBack = this.#onChallenge = undefined;
    if (this.isClosed) return;
    for (const bytes of heldBack) this.#transport.send(bytes);
    const lifetime = code.length ? Number(asInteger(code[1])) : 0;
    const again = () => this.ready.then(() => this.#logIn(sasl)).catch((error) => this.close(error));
    if (lifetime) this.#timers.login = after(lifetime * LIFETIME_USED, again);
  }
}

function decoded(base64: string): string {
  try {
    return fromUtf8(fromBase64(base64));
  } catch {
    throw protocolError("a message of SASL is not base64");
  }
}

function failureOf({ status, code, text }: Completion): RafkaError {
  if (status === "BYE") return new RafkaError("UNAVAILABLE", `the broker ended the connection: ${text}`);
  if (status === "BAD") return new RafkaError("PROTOCOL", `the broker did not understand a command: ${text}`);
  const [name = "CANNOT", ...details] = code.map((item) =>
    item === null || Array.isArray(item) ? "" : asText(item),
  );
  return new RafkaError(name.toUpperCase(), text, { details });
}
