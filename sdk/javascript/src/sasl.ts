/** The client's side of PLAIN (RFC 4616), SCRAM (RFC 5802) and OAUTHBEARER (RFC 7628). */

import { type Bytes, fromBase64, toBase64, toUtf8 } from "./bytes.js";
import { RafkaError } from "./errors.js";

export type Sasl =
  | { mechanism: "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512"; user: string; password: string }
  | { mechanism: "OAUTHBEARER" /** A function is called for each login. */; token: string | TokenSource };
type TokenSource = () => string | Promise<string>;

/** One login. `verify` gets the mechanism's last message, and throws if the server is not to be trusted. */
export interface Exchange {
  first: string;
  answer(challenge: string): Promise<string>;
  verify(last: string | undefined): void;
}

/** The iterations that a broker accepts in a credential. */
const [ITERATIONS_MIN, ITERATIONS_MAX] = [4096, 16_384];

export async function begin(sasl: Sasl): Promise<Exchange> {
  // A challenge to these two is an error report, which has to be acknowledged.
  const single = (first: string): Exchange => ({ first, answer: async () => "\x01", verify() {} });
  switch (sasl.mechanism) {
    case "PLAIN":
      return single(`\0${sasl.user}\0${sasl.password}`);
    case "OAUTHBEARER":
      return single(`n,,\x01auth=Bearer ${await tokenOf(sasl.token)}\x01\x01`);
    case "SCRAM-SHA-256":
    case "SCRAM-SHA-512": {
      const nonce = toBase64(crypto.getRandomValues(new Uint8Array(18)));
      return scram(sasl.mechanism.slice("SCRAM-".length), sasl.user, sasl.password, nonce);
    }
    default:
      throw new TypeError("the mechanism must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER");
  }
}

async function tokenOf(token: string | TokenSource): Promise<string> {
  try {
    return typeof token === "string" ? token : await token();
  } catch (cause) {
    throw new RafkaError("UNAVAILABLE", `there is no token: ${cause}`, { cause });
  }
}

/** Like Kafka's clients, it takes the password's UTF-8 without SASLprep. */
export function scram(hash: string, user: string, password: string, nonce: string): Exchange {
  const { subtle } = crypto;
  const bare = `n=${user.replaceAll("=", "=3D").replaceAll(",", "=2C")},r=${nonce}`;
  const distrust = (why: string) => new RafkaError("AUTHENTICATIONFAILED", `the server fails SCRAM: ${why}`);
  const hmac = async (secret: Bytes, text: string): Promise<Bytes> => {
    const key = await subtle.importKey("raw", secret, { name: "HMAC", hash }, false, ["sign"]);
    return new Uint8Array(await subtle.sign("HMAC", key, toUtf8(text)));
  };
  let expected: string | undefined;
  return {
    first: `n,,${bare}`,
    async answer(challenge) {
      const [, nonces = "", salt = "", count] =
        /^r=([^,]+),s=([A-Za-z0-9+/]+=*),i=(\d+)(?:,|$)/.exec(challenge) ?? [];
      const iterations = Number(count);
      if (!nonces.startsWith(nonce)) throw distrust("its nonce does not begin with the client's");
      if (iterations < ITERATIONS_MIN || iterations > ITERATIONS_MAX) throw distrust(`${count} iterations`);
      const base = await subtle.importKey("raw", toUtf8(password), "PBKDF2", false, ["deriveBits"]);
      const derivation = { name: "PBKDF2", hash, salt: fromBase64(salt), iterations };
      const salted = new Uint8Array(await subtle.deriveBits(derivation, base, Number(hash.slice(-3))));
      const final = `c=biws,r=${nonces}`;
      const signed = `${bare},${challenge},${final}`;
      const clientKey = await hmac(salted, "Client Key");
      const mask = await hmac(new Uint8Array(await subtle.digest(hash, clientKey)), signed);
      expected = `v=${toBase64(await hmac(await hmac(salted, "Server Key"), signed))}`;
      return `${final},p=${toBase64(clientKey.map((byte, index) => byte ^ (mask[index] as number)))}`;
    },
    verify(last) {
      if (!expected || last?.split(",")[0] !== expected) throw distrust("it does not know the password");
    },
  };
}
