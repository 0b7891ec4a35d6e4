/**
 * A failure of a call. `code` is the broker's, such as `CONFLICT` or `DIVERGED`, or one of the client's:
 * `UNAVAILABLE` (the timeout has passed), `PROTOCOL` (the broker violated it), `INTEGRITY` (a hash or a proof is
 * wrong), `UNPROVEN` (the records are stored, but their receipt is missing), `DELETED` (a reader's records were
 * deleted unread; the details are the partition, and the first and last offset) and `CLOSED`.
 */
export class RafkaError extends Error {
  override readonly name = "RafkaError";
  readonly code: string;
  /** The items after the broker's code, such as the log's end after `CONFLICT`. */
  readonly details: readonly string[];
  /** An append has failed after an attempt whose outcome is unknown: its records are stored once, or not at all. */
  readonly maybeStored: boolean;

  constructor(
    code: string,
    message: string,
    options: { details?: readonly string[]; cause?: unknown; maybeStored?: boolean } = {},
  ) {
    super(message, "cause" in options ? { cause: options.cause } : undefined);
    this.code = code;
    this.details = options.details ?? [];
    this.maybeStored = options.maybeStored ?? false;
  }
}

/** A certificate that is not trusted: another attempt would get the same one. */
export class CertificateError extends RafkaError {}

export function hasCode(error: unknown, ...codes: string[]): error is RafkaError {
  return error instanceof RafkaError && codes.includes(error.code);
}

export function asMaybeStored(error: unknown): unknown {
  if (!(error instanceof RafkaError) || error.maybeStored) return error;
  const options = { details: error.details, cause: error, maybeStored: true };
  return new RafkaError(error.code, `the records may or may not be stored: ${error.message}`, options);
}

export function deletedError(partition: string, first: bigint, last: bigint): RafkaError {
  const message =
    `the offsets ${first} to ${last} of ${partition} were deleted before they were read. ` +
    "To avoid this, raise the topic's retention or read sooner";
  return new RafkaError("DELETED", message, { details: [partition, `${first}`, `${last}`] });
}

export function protocolError(what: string): RafkaError {
  return new RafkaError("PROTOCOL", `the server broke the protocol: ${what}`);
}
