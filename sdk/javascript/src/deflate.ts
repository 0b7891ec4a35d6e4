/** The byte stream after COMPRESS. Only Node.js has it, because a browser's CompressionStream cannot flush. */

import { protocolError } from "./errors.js";
import type { Receiver, Transport } from "./transport.js";
import { RESPONSE_BYTES_MAX } from "./wire.js";

const zlib = () => globalThis.process?.getBuiltinModule?.("node:zlib");

export const canDeflate = () => zlib() !== undefined;

/** Returns a layer between a transport and its receiver, which stands in for each towards the other. */
export function deflated(transport: Transport, receiver: Receiver): Transport & Receiver {
  const { constants, createDeflateRaw, createInflateRaw } = zlib();
  const deflater = createDeflateRaw({ level: constants.Z_BEST_SPEED, flush: constants.Z_SYNC_FLUSH });
  const inflater = createInflateRaw({ finishFlush: constants.Z_SYNC_FLUSH });
  const fail = (why: string) => receiver.end(protocolError(`its compressed stream ${why}`));
  deflater.on("data", (bytes) => transport.send(bytes));
  inflater.on("data", (chunk) => receiver.data(chunk));
  inflater.on("error", (error) => fail(`is damaged: ${error.message}`));
  return {
    send: (bytes) => deflater.write(bytes),
    close() {
      deflater.destroy();
      inflater.destroy();
      transport.close();
    },
    data(chunk) {
      if (inflater.writableLength > RESPONSE_BYTES_MAX) fail("is over 256 MiB ahead");
      else inflater.write(chunk);
    },
    // Node.js inflates in the background, and what has arrived must be read before the end is reported.
    end: (error) => inflater.end(() => receiver.end(error)),
  };
}
