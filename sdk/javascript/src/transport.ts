/** Byte streams to a broker: TCP and TLS in Node.js, and WebSockets wherever there are some. */

import type { Bytes } from "./bytes.js";
import { CertificateError, RafkaError } from "./errors.js";

/** As for `tls.connect` of Node.js, in PEM. Without `ca`, the system's authorities are trusted. */
export interface TlsOptions {
  ca?: string | Uint8Array;
  cert?: string | Uint8Array;
  key?: string | Uint8Array;
  passphrase?: string;
}

export interface Transport {
  send(bytes: Bytes): void;
  close(): void;
}

export interface Receiver {
  data(chunk: Uint8Array): void;
  end(error: RafkaError): void;
}

const isWebSocket = (address: string) => /^wss?:\/\//.test(address);

/** Returns the address of another broker, of the same kind as a known one. */
export function sibling(address: string, host: string, port: string): string {
  const scheme = isWebSocket(address) ? `${new URL(address).protocol}//` : "";
  return `${scheme}${host.includes(":") && !host.startsWith("[") ? `[${host}]` : host}:${port}`;
}

/** Begins to connect. Nothing may be sent before the first data, which is the broker's greeting. */
export function dial(address: string, tls: TlsOptions | boolean | undefined, receiver: Receiver): Transport {
  if (!isWebSocket(address)) return dialSocket(address, tls, receiver);
  if (tls) throw new TypeError("a WebSocket takes no tls option: use a wss:// address");
  if (!globalThis.WebSocket)
    throw new TypeError(`this runtime has no WebSocket for ${address}: use host:port`);
  const socket = new WebSocket(address, "rafka");
  socket.binaryType = "arraybuffer";
  socket.onmessage = (event) => receiver.data(new Uint8Array(event.data));
  socket.onclose = (event) =>
    receiver.end(new RafkaError("UNAVAILABLE", `the WebSocket to ${address} closed with code ${event.code}`));
  return { send: (bytes) => socket.send(bytes), close: () => socket.close() };
}

function dialSocket(address: string, tls: TlsOptions | boolean | undefined, receiver: Receiver): Transport {
  const net = globalThis.process?.getBuiltinModule?.("node:net");
  if (!net) throw new TypeError(`this runtime has no sockets for ${address}: use a ws:// or wss:// address`);
  const [, bracketed, plain, port] = /^(?:\[(.+)\]|([^:/]+)):(\d{1,5})$/.exec(address) ?? [];
  const host = bracketed ?? plain;
  if (!host) throw new TypeError(`the address ${address} is neither host:port nor a ws:// or wss:// URL`);
  const target = { host, port: Number(port) };
  const socket = tls
    ? process.getBuiltinModule("node:tls").connect({
        ...target,
        ...(net.isIP(host) ? {} : { servername: host }),
        ...(tls as object),
      })
    : net.connect(target);
  socket.setNoDelay();
  socket.on("data", (chunk) => receiver.data(chunk));
  socket.on("error", (cause) => {
    const Kind = "authorizationError" in socket && socket.authorizationError ? CertificateError : RafkaError;
    const why = cause.message || (cause as NodeJS.ErrnoException).code;
    receiver.end(new Kind("UNAVAILABLE", `the connection to ${address} failed: ${why}`, { cause }));
  });
  socket.on("close", () => receiver.end(new RafkaError("UNAVAILABLE", `${address} closed the connection`)));
  return { send: (bytes) => socket.write(bytes), close: () => socket.destroy() };
}
