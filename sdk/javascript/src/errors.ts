/**
 * A failure of a call. `code` is the broker's, such as `CONFLICT` or `DIVERGED`, or one of the client's:
 * `UNAVAILABLE` (the timeout has passed), `PROTOCOL`, `INTEGRITY`, `UNPROVEN` and `CLOSED`.
 */
export class RafkaError extends Error {
  override readonly name = "RafkaError";
  readonly code: string;
  /** The items after the broker's code, such as the log's end after `CONFLICT`. */
  readonly details: readonly string[];

  constructor(code: string, message: string, options: { details?: string[]; cause?: unknown } = {}) {
    super(message, "cause" in options ? { cause: options.cause } : undefined);
    this.code = code;
    this.details = options.details ?? [];
  }
}

/** A certificate that is not trusted: another attempt would get the same one. */
export class CertificateError extends RafkaError {}

export function hasCode(error: unknown, ...codes: string[]): error is RafkaError {
  return error instanceof RafkaError && codes.includes(error.code);
}

export function protocolError(what: string): RafkaError {
  return new RafkaError("PROTOCOL", `the server broke the protocol: ${what}`);
}
