/** The grammar of the native protocol: commands to bytes, and bytes to responses. */

import { type Bytes, concat, fromUtf8, toUtf8 } from "./bytes.js";
import { protocolError, RafkaError } from "./errors.js";

/** An atom, a string, NIL or a list. */
export type Item = string | Uint8Array | null | Item[];

/** `size` is that of the whole response, from which its cost in credit follows. */
export type Data = { kind: "data"; tag: string; name: string; items: Item[]; size: number };
export type Completion = { kind: "completion"; tag: string; status: string; code: Item[]; text: string };
export type Response = Data | Completion | { kind: "challenge"; text: string };

export const RESPONSE_BYTES_MAX = 256 << 20;
const LINE_BYTES_MAX = 4 << 20;
const DEPTH_MAX = 32;
/** The broker's limits for a command, less room for a tag and options. */
const COMMAND_LINE_BYTES_MAX = (64 << 10) - 256;
const COMMAND_ITEMS_MAX = 10_000 - 16;

const [LF, CR, SPACE, QUOTE, BACKSLASH] = [0x0a, 0x0d, 0x20, 0x22, 0x5c];
const IS_ATOM = Array.from({ length: 256 }, (_, byte) => /[!#-'*-Z^-z|~]/.test(String.fromCharCode(byte)));

/** Returns the items, each after a space. Every string becomes a literal, so no content needs escaping. */
export function encode(items: readonly Item[]): Bytes {
  const parts: Uint8Array[] = [];
  let [text, lineBytes, count] = ["", 0, 0];
  const write = (item: Item, separator: string): void => {
    count++;
    text += separator;
    if (item instanceof Uint8Array) {
      text += `{${item.length}+}\r\n`;
      parts.push(toUtf8(text), item);
      lineBytes += text.length;
      text = "";
    } else if (Array.isArray(item)) {
      text += "(";
      for (const [index, inner] of item.entries()) write(inner, index ? " " : "");
      text += ")";
    } else {
      text += item ?? "NIL";
    }
  };
  for (const item of items) write(item, " ");
  if (lineBytes + text.length > COMMAND_LINE_BYTES_MAX || count > COMMAND_ITEMS_MAX) {
    throw new RafkaError("TOOBIG", "the command has too many parts: send fewer records or headers at once");
  }
  return concat([...parts, toUtf8(text)]);
}

export function asText(item: Item | undefined): string {
  if (typeof item === "string") return item;
  if (item instanceof Uint8Array) return fromUtf8(item);
  throw protocolError("a name is missing");
}

export function asInteger(item: Item | undefined): bigint {
  if (typeof item === "string" && /^-?\d{1,19}$/.test(item)) return BigInt(item);
  throw protocolError("a number is missing");
}

export function asBytes(item: Item | undefined): Uint8Array | null {
  if (item === null || item instanceof Uint8Array) return item;
  throw protocolError("a string is missing");
}

export function asList(item: Item | undefined): Item[] {
  if (Array.isArray(item)) return item;
  throw protocolError("a list is missing");
}

/** A step of parsing, which yields whenever it needs the next chunk. */
type Parsing<T> = Generator<void, T, void>;

/** Turns chunks that are cut anywhere into responses. It is of no use after it has thrown. */
export class ResponseParser {
  #chunk: Uint8Array = new Uint8Array();
  #line: Uint8Array = new Uint8Array();
  #at = 0;
  #size = 0;
  #lineBytes = 0;
  readonly #parsing: Parsing<never>;

  constructor(receive: (response: Response) => void) {
    this.#parsing = this.#responses(receive);
  }

  push(chunk: Uint8Array): void {
    this.#chunk = chunk;
    this.#parsing.next();
  }

  /** Takes the bytes behind the response that is being received. */
  takeUnread(): Uint8Array {
    return this.#take(this.#chunk.length);
  }

  *#responses(receive: (response: Response) => void): Parsing<never> {
    for (;;) {
      this.#size = this.#lineBytes = 0;
      yield* this.#nextLine();
      receive(yield* this.#response());
    }
  }

  *#response(): Parsing<Response> {
    const first = this.#word();
    if (first === "+") return { kind: "challenge", text: this.#rest() };
    const second = this.#word();
    const status = second.toUpperCase();
    if (first === "*" && !["OK", "BAD", "BYE"].includes(status)) {
      const name = this.#word().toUpperCase();
      const items = yield* this.#items("");
      return { kind: "data", tag: second, name, items, size: this.#size };
    }
    if (!["OK", "NO", "BAD", "BYE"].includes(status)) throw this.#unreadable();
    const code = this.#skip("[") ? yield* this.#items("]") : [];
    this.#skip(" ");
    return { kind: "completion", tag: first, status, code, text: this.#rest() };
  }

  /** Reads up to and including `closer`; "" is the end of the response. */
  *#items(closer: string, depth = 0): Parsing<Item[]> {
    if (depth > DEPTH_MAX) throw protocolError("lists are nested too deeply");
    const items: Item[] = [];
    while (!(closer ? this.#skip(closer) : this.#at === this.#line.length)) {
      if (items.length && !this.#skip(" ")) throw this.#unreadable();
      if (this.#skip("(")) items.push(yield* this.#items(")", depth + 1));
      else if (this.#skip("{")) items.push(yield* this.#literal());
      else if (this.#skip('"')) items.push(this.#quoted());
      else {
        const atom = this.#atom();
        items.push(atom.length === 3 && atom.toUpperCase() === "NIL" ? null : atom);
      }
    }
    return items;
  }

  #atom(): string {
    const start = this.#at;
    while (IS_ATOM[this.#line[this.#at] ?? SPACE]) this.#at++;
    if (this.#at === start) throw this.#unreadable();
    return fromUtf8(this.#line.subarray(start, this.#at));
  }

  #word(): string {
    const word = this.#atom();
    this.#skip(" ");
    return word;
  }

  #rest(): string {
    return fromUtf8(this.#line.subarray(this.#at));
  }

  #quoted(): Uint8Array {
    // The content is unescaped in place: the line is the parser's own copy.
    const [line, start] = [this.#line, this.#at];
    for (let end = start; this.#at < line.length; end++) {
      const byte = line[this.#at++] as number;
      if (byte === QUOTE) return line.slice(start, end);
      line[end] = byte === BACKSLASH ? (line[this.#at++] ?? 0) : byte;
    }
    throw protocolError("a quotation is not closed");
  }

  *#literal(): Parsing<Uint8Array> {
    const length = Number(/^(\d+)\}$/.exec(this.#rest())?.[1]);
    if (Number.isNaN(length)) throw this.#unreadable();
    this.#size += length;
    if (this.#size > RESPONSE_BYTES_MAX) throw protocolError("a response has over 256 MiB");
    const content = new Uint8Array(length);
    for (let filled = 0; filled < length; ) {
      while (!this.#chunk.length) yield;
      const part = this.#take(length - filled);
      content.set(part, filled);
      filled += part.length;
    }
    yield* this.#nextLine();
    return content;
  }

  *#nextLine(): Parsing<void> {
    const parts: Uint8Array[] = [];
    for (let end = 0; !end; ) {
      while (!this.#chunk.length) yield;
      end = this.#chunk.indexOf(LF) + 1;
      const part = this.#take(end || this.#chunk.length);
      parts.push(part);
      this.#size += part.length;
      this.#lineBytes += part.length;
      if (this.#lineBytes > LINE_BYTES_MAX) throw protocolError("a line has over 4 MiB");
    }
    const line = concat(parts);
    this.#line = line.subarray(0, line.at(-2) === CR ? -2 : -1);
    this.#at = 0;
  }

  #take(most: number): Uint8Array {
    const part = this.#chunk.subarray(0, most);
    this.#chunk = this.#chunk.subarray(part.length);
    return part;
  }

  #skip(character: string): boolean {
    const isThere = this.#line[this.#at] === character.charCodeAt(0);
    if (isThere) this.#at++;
    return isThere;
  }

  #unreadable(): RafkaError {
    const beginning = JSON.stringify(fromUtf8(this.#line.subarray(0, 60)));
    return protocolError(`the line ${beginning} is not readable; is this a native listener?`);
  }
}
