/** Waits that an AbortSignal can end. */

const DELAY_MAX = 2 ** 31 - 1;

/** `setTimeout`, which would fire at once for a delay beyond 32 bits. */
export const after = (ms: number, action: () => void) => setTimeout(action, Math.min(ms, DELAY_MAX));

/** Calls `action` once the signal is aborted, which may be now. Returns a function that withdraws it. */
export function onAbort(signal: AbortSignal | undefined, action: () => void): () => void {
  if (signal?.aborted) action();
  else signal?.addEventListener("abort", action, { once: true });
  return () => signal?.removeEventListener("abort", action);
}

export function abortable<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    const withdraw = onAbort(signal, () => reject(signal?.reason));
    promise.then(resolve, reject).finally(withdraw);
  });
}

export function sleep(ms: number, signal: AbortSignal): Promise<void> {
  let timer: ReturnType<typeof after>;
  const passed = new Promise<void>((resolve) => {
    timer = after(ms, resolve);
  });
  return abortable(passed, signal).finally(() => clearTimeout(timer));
}

/** A promise with its two ends. Nobody need wait for it. */
export class Deferred<T> {
  resolve!: (value: T) => void;
  reject!: (reason: unknown) => void;
  readonly promise = new Promise<T>((resolve, reject) => {
    this.resolve = resolve;
    this.reject = reject;
  });

  constructor() {
    this.promise.catch(() => {});
  }
}
