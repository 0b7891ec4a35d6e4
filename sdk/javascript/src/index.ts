export type {
  Appended,
  AppendOptions,
  Client,
  ClientOptions,
  PartitionOptions,
  SearchOptions,
} from "./client.js";
export { connect } from "./client.js";
export { RafkaError } from "./errors.js";
export type { Delivery, GroupMember, MemberOptions, ShareMember } from "./groups.js";
export type { Consistency, Head, Integer, Keys, Receipt, TrustedKeys } from "./proofs.js";
export { parseDocument, stringifyDocument, verifyConsistency, verifyHead, verifyReceipt } from "./proofs.js";
export type { Reader, ReaderOptions, Subscription } from "./reader.js";
export type { Content, NewRecord, Position, StoredRecord } from "./records.js";
export { partitionOf, recordHash } from "./records.js";
export type { Sasl } from "./sasl.js";
export type { TlsOptions } from "./transport.js";
