/** Heads, receipts and consistency proofs, and their verification without a broker. Trees are RFC 9162's. */

import { concat, fromBase64, fromHex, sha256, toHex, toUtf8 } from "./bytes.js";
import { RafkaError } from "./errors.js";
import { fieldsOf, hashOf } from "./records.js";

/** In a document, an integer is a bigint only if a number could not hold it. */
export type Integer = number | bigint;

/** A broker's signed statement of a partition's hash tree. */
export interface Head {
  type: "head";
  version: 1;
  cluster: string;
  topic: string;
  topic_id: string;
  partition: Integer;
  start: Integer;
  end: Integer;
  size: Integer;
  root: string;
  broker: Integer;
  key: string;
  signature: string;
}

/** The proof that a record is in the tree of a head. */
export interface Receipt {
  type: "receipt";
  version: 1;
  offset: Integer;
  hash: string;
  index: Integer;
  path: string[];
  batch: { index: Integer; leaf: string; count: Integer; root: string; path: string[]; signature: string };
  head: Head;
  /** Contents are base64. */
  record?: {
    timestamp: Integer;
    key: string | null;
    value: string | null;
    headers: [string, string | null][];
  };
}

/** The proof that the tree of `size` leaves with `root` is a prefix of the head's. */
export interface Consistency {
  type: "consistency";
  version: 1;
  size: Integer;
  root: string;
  path: string[];
  head: Head;
}

/** The output of `rafka receipt --keys`. */
export interface Keys {
  type: "keys";
  version: 1;
  cluster: string;
  keys: { broker: Integer; key: string }[];
}

/** Public keys in hex, or their document. */
export type TrustedKeys = readonly string[] | Keys;

const EMPTY_ROOT = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"?|-?\d[\d.eE+-]*/gs;

/** `JSON.parse`, with large integers as bigints. It refuses a repeated field, of which a person may read the other. */
export function parseDocument(text: string): unknown {
  const marked = text
    .replace(/^\ufeff/, "")
    .replace(STRING_OR_NUMBER, (token) =>
      /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token)) ? `{"$bigint":"${token}"}` : token,
    );
  let kept = 0;
  const document = JSON.parse(marked, (_, value) => {
    if (value && typeof value === "object" && !Array.isArray(value)) kept += Object.keys(value).length;
    return typeof value?.$bigint === "string" ? BigInt(value.$bigint) : value;
  });
  const written = marked.replace(STRING_OR_NUMBER, "").split(":").length - 1;
  demand(written === kept, "an object of the document has a field twice");
  return document;
}

/** `JSON.stringify`, which would throw for a bigint. */
export function stringifyDocument(document: unknown): string {
  const text = JSON.stringify(document, (_, value) =>
    typeof value === "bigint" ? { $bigint: `${value}` } : value,
  );
  return text.replace(/\{"\$bigint":"(-?\d+)"\}/g, "$1");
}

/** Returns the keys in hex. A wrong argument throws a TypeError, so that it cannot be taken for a verdict. */
export function keyList(keys: TrustedKeys): string[] {
  const isDocument = (keys as Keys | null)?.type === "keys" && Array.isArray((keys as Keys).keys);
  const isList = typeof keys === "object" && keys !== null && Symbol.iterator in keys;
  const given = isDocument ? (keys as Keys).keys.map((entry) => entry?.key) : isList ? [...keys] : [null];
  const list = given.map((key) => String(key).toLowerCase());
  if (list.every(isHash)) return list;
  throw new TypeError(
    "the keys must be an array of 64 hexadecimal digits each, or the parsed output of `rafka receipt --keys`",
  );
}

/** Returns the head if one of the keys has signed it. Otherwise it throws `INTEGRITY`. */
export async function verifyHead(document: unknown, keys: TrustedKeys): Promise<Head> {
  const head = shaped<Head>(document, "head", HEAD);
  demand(
    keyList(keys).includes(head.key),
    `the head is signed with the key ${head.key}, which is not trusted`,
  );
  const lines = ["rafka head 1", ...treeOf(head), head.end, head.size, head.root];
  demand(await isSigned(lines, head.signature, head.key), "the head's signature does not match its fields");
  demand(BigInt(head.start) + BigInt(head.size) <= head.end, "the head has more batches than offsets");
  demand(head.size > 0 || head.root === EMPTY_ROOT, "the head has no batches, but another root");
  return head;
}

/** Returns the receipt if it leads from its record to a head of one of the keys. Otherwise it throws `INTEGRITY`. */
export async function verifyReceipt(document: unknown, keys: TrustedKeys): Promise<Receipt> {
  const receipt = shaped<Receipt>(document, "receipt", RECEIPT);
  const { offset, hash, batch, record } = receipt;
  const head = await verifyHead(receipt.head, keys);
  demand(head.start <= offset && offset < head.end, `offset ${offset} is not among the offsets of the head`);
  if (record) {
    const bytes = (base64: string | null) => (base64 === null ? null : fromBase64(base64));
    const headers = record.headers.map(([name, value]) => [name, bytes(value)] as const);
    const fields = fieldsOf({ key: bytes(record.key), value: bytes(record.value), headers });
    const actual = await hashOf(BigInt(offset), BigInt(record.timestamp), fields);
    demand(actual === hash, "the record does not have the receipt's hash");
  }
  const inBatch = await climb(hash, BigInt(receipt.index), BigInt(batch.count) - 1n, receipt.path);
  demand(inBatch?.root === batch.root, "the path does not lead from the record to the root of its batch");
  const inTree = await climb(batch.leaf, BigInt(batch.index), BigInt(head.size) - 1n, batch.path);
  demand(inTree?.root === head.root, "the path does not lead from the batch to the root of the head");
  const lines = [
    "rafka record 1",
    ...treeOf(head),
    offset,
    hash,
    batch.index,
    batch.leaf,
    batch.count,
    batch.root,
  ];
  demand(await isSigned(lines, batch.signature, head.key), "the batch's signature does not match the record");
  return receipt;
}

/** Returns the proof if its head extends the earlier one. Otherwise it throws `INTEGRITY`. */
export async function verifyConsistency(
  document: unknown,
  earlier: unknown,
  keys: TrustedKeys,
): Promise<Consistency> {
  const proof = shaped<Consistency>(document, "consistency", CONSISTENCY);
  const [old, head] = [await verifyHead(earlier, keys), await verifyHead(proof.head, keys)];
  for (const field of ["cluster", "topic_id", "partition", "start"] as const) {
    demand(`${old[field]}` === `${head[field]}`, `the heads are of different trees: see their ${field}`);
  }
  const isFromOld = BigInt(proof.size) === BigInt(old.size) && proof.root === old.root;
  demand(isFromOld, "the proof does not start at the earlier head");
  demand(
    await isPrefix(old, head, proof.path),
    "the path does not lead from the earlier root to the later one",
  );
  return proof;
}

/** RFC 9162, section 2.1.4.2. */
async function isPrefix(old: Head, head: Head, path: string[]): Promise<boolean> {
  const [first, second] = [BigInt(old.size), BigInt(head.size)];
  if (first === 0n || first === second) return !path.length && (first === 0n || old.root === head.root);
  const [start, ...siblings] = (first & (first - 1n)) === 0n ? [old.root, ...path] : path;
  let [index, last] = [first - 1n, second - 1n];
  while (index & 1n) [index, last] = [index >> 1n, last >> 1n];
  const roots = start && first < second ? await climb(start, index, last, siblings) : undefined;
  return roots?.root === head.root && roots.prefixRoot === old.root;
}

/**
 * Follows a path up from the node at `index` of a level that ends at `last` (RFC 9162, section 2.1.3.2).
 * `prefixRoot` is that of the tree which ends with the node. A path of the wrong length gives undefined.
 */
async function climb(node: string, index: bigint, last: bigint, path: string[]) {
  const parent = async (left: string, right: string) =>
    toHex(await sha256(concat([Uint8Array.of(1), fromHex(left), fromHex(right)])));
  if (index > last) return undefined;
  let [root, prefixRoot] = [node, node];
  for (const sibling of path) {
    if (last === 0n) return undefined;
    if (index & 1n || index === last) {
      [root, prefixRoot] = [await parent(sibling, root), await parent(sibling, prefixRoot)];
      while (!(index & 1n)) [index, last] = [index >> 1n, last >> 1n];
    } else {
      root = await parent(root, sibling);
    }
    [index, last] = [index >> 1n, last >> 1n];
  }
  return last === 0n ? { root, prefixRoot } : undefined;
}

const treeOf = (head: Head) => [head.cluster, head.topic, head.topic_id, head.partition, head.start];

async function isSigned(lines: (string | Integer)[], signature: string, key: string): Promise<boolean> {
  const publicKey = await crypto.subtle.importKey("raw", fromHex(key), "Ed25519", false, ["verify"]);
  return crypto.subtle.verify("Ed25519", publicKey, fromHex(signature), toUtf8(`${lines.join("\n")}\n`));
}

function demand(condition: unknown, complaint: string): asserts condition {
  if (!condition) throw new RafkaError("INTEGRITY", complaint);
}

// A document may come from anyone, so its shape is checked first.

type Test = (value: unknown) => boolean;
type Shape = Record<string, Test>;

const matches = (pattern: RegExp) => (value: unknown) => typeof value === "string" && pattern.test(value);
const listOf = (test: Test) => (value: unknown) => Array.isArray(value) && value.every(test);
const isInt64: Test = (value) =>
  typeof value === "bigint" ? BigInt.asIntN(64, value) === value : Number.isSafeInteger(value);
const isCount: Test = (value) => isInt64(value) && (value as Integer) >= 0;
const isLine = matches(/^[^\p{Cc}\p{Cs}]*$/u);
const isHash = matches(/^[0-9a-f]{64}$/);
const isSignature = matches(/^[0-9a-f]{128}$/);
const isPath: Test = (value) => listOf(isHash)(value) && (value as string[]).length <= 128;
const isContent: Test = (value) =>
  value === null || (matches(/^[A-Za-z0-9+/]*={0,2}$/)(value) && (value as string).length % 4 === 0);
const isHeader: Test = (value) =>
  Array.isArray(value) && value.length === 2 && typeof value[0] === "string" && isContent(value[1]);
const misfit = (value: unknown, shape: Shape) =>
  Object.entries(shape).find(([name, test]) => !test((value as Record<string, unknown> | null)?.[name]))?.[0];
const fits = (shape: Shape) => (value: unknown) => !misfit(value, shape);
const isRecord = fits({ timestamp: isInt64, key: isContent, value: isContent, headers: listOf(isHeader) });

const HEAD: Shape = {
  cluster: isLine,
  topic: isLine,
  topic_id: isLine,
  partition: isCount,
  start: isCount,
  end: isCount,
  size: isCount,
  root: isHash,
  broker: isCount,
  key: isHash,
  signature: isSignature,
};
const RECEIPT: Shape = {
  offset: isCount,
  hash: isHash,
  index: isCount,
  path: isPath,
  batch: fits({
    index: isCount,
    leaf: isHash,
    count: isCount,
    root: isHash,
    path: isPath,
    signature: isSignature,
  }),
  record: (value) => value === undefined || value === null || isRecord(value),
};
const CONSISTENCY: Shape = { size: isCount, root: isHash, path: isPath };

function shaped<T>(document: unknown, type: string, shape: Shape): T {
  const field = misfit(document, { type: (one) => one === type, version: (one) => one === 1, ...shape });
  demand(!field, `the document is no ${type} of version 1: its field ${field} is missing or malformed`);
  return document as T;
}
