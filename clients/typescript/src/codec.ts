/**
 * Encodes requests and parses replies (docs/reference/protocol.md and protocol-extensions.md).
 *
 * A frame is a one-letter op, a fixed binary header, a text and a newline. An *owner* is the id of one acquire attempt.
 * A *hello* is a release with a reserved token, which asks the server for a *level* (1 or 2) of protocol extensions.
 * `wait` and `lease` are in seconds, and `keys` is one key or several, separated by spaces.
 *
 * Bytes are represented as strings with one character per byte ("latin1"). Node reads and writes them quickly, and they
 * can be compared and used as keys of a Map. A token or an owner is such a string of 8 characters.
 */
import { createHash } from "node:crypto";

export const MAX_KEY = 128;
/** The bytes of the longest reply: the grant of the largest key set. */
const MAX_FRAME = 2080;
/** The token of the first hello, which asks for level 1. */
export const HELLO = "\xffTCKEXT1";
/** The token of the second hello, which asks for level 2. */
export const HELLO_2 = "\xffTCKEXT2";
/** Modes of a lease extension (X): set the expiry, and mark the work done; never shorten the lease. */
export const [KEEP, RENEW] = [1, 2];
/** Added to the mode of an extension: the hold has a slot; it is that of a scheduled job. */
export const [HAS_SLOT, RENEWS_JOB] = [4, 8];
/** Flags of an acquire (W): join a semaphore whose holders have other limits; get a slot. */
export const [MIX_LIMITS, WANT_SLOT] = [1, 2];
/** Further flags: the caller is a scheduled job; it asks again after a doubt. */
export const [JOB, AGAIN] = [4, 8];
/** Reasons in an F (refused) reply. */
export const [CANNOT_STORE, ABOVE_MAX_HOLD, DENIED, DOUBT] = [1, 2, 3, 4];
/** The revisions from which a server has slots, and scheduled jobs. An older one closes the connection at their flags. */
export const [SLOTS_REVISION, JOBS_REVISION] = [1, 2];
/** The revision from which it grants several permits at once. An older one closes the connection at their mask. */
export const PERMITS_REVISION = 3;
/** The holder limit that means a read lock. */
export const SHARED = 65535;

/** The bytes are not a valid reply. The rest of the stream cannot be trusted. */
export class MalformedError extends Error {}

export interface Reply {
  /**
   * A: granted, T: timeout, B: busy, R: released, N: not held, K: extended, M: moved, L: leader, E: error, newline:
   * keep-alive. H: reply to a hello, C: cancelled, U: unavailable, I: inspected, F: refused.
   */
  op: string;
  /** Set in A, R, N and K. In H, it carries MAX_HOLD, the server's limit on a lock's total duration. */
  token: string;
  /** Set in A, T, B, C and U. In I and F, this field carries the request's id. */
  owner: string;
  /** The key, the address or the reason. In I and F, all that follows the id. */
  text: string;
  /** Where the next reply begins. */
  end: number;
}

export const NO_TOKEN = "\0".repeat(8);

export function acquireFrame(owner: string, wait: number, lease: number, key: string): string {
  return `A${String.fromCharCode(wait, lease)}${owner}${key}\n`;
}

export function releaseFrame(token: string, key: string): string {
  return `R${token}${key}\n`;
}

export function helloFrame(clientId: Buffer, name: string): string {
  return releaseFrame(HELLO, clientId.toString("hex") + encodeText(name.replaceAll(" ", "\t")));
}

/** Return the same client's hello with another name. The 32 characters are its client id. */
export function helloWithName(hello: string, name: string): string {
  return `${hello.slice(0, 1 + HELLO.length + 32)}${encodeText(name.replaceAll(" ", "\t"))}\n`;
}

export function extendFrame(token: string, seconds: number, holderLimit: number, mode: number, keys: string): string {
  return `X${token}${encodeWord(seconds)}${String.fromCharCode(holderLimit >> 8, holderLimit & 255, mode)}${keys}\n`;
}

export function cancelFrame(owner: string, keys: string): string {
  return `C${owner}${keys}\n`;
}

/** Encode the second hello. The server closes this client's older generations of the channel (channels.ts). */
export function channelFrame(channel: number, generation: number): string {
  return releaseFrame(HELLO_2, [channel, generation].map((n) => n.toString(16).padStart(8, "0")).join(""));
}

/**
 * Encode an acquire that may have a holder limit, a key set or a long wait. With `waitedMs`, a retry keeps its place in
 * the server's queue. `flags` is a sum of MIX_LIMITS, WANT_SLOT, JOB and AGAIN.
 */
export function waitFrame(
  owner: string,
  waitMs: number,
  lease: number,
  holderLimit: number,
  flags: number,
  waitedMs: number,
  monotonicMs: number,
  keys: string,
): string {
  const head = encodeWord(waitMs) + String.fromCharCode(lease, holderLimit >> 8, holderLimit & 255) + owner;
  return `W${head}${String.fromCharCode(flags)}${encodeWord(waitedMs)}${encodeWord(monotonicMs)}${keys}\n`;
}

export function inspectFrame(id: string, key: string): string {
  return `I${id}${key}\n`;
}

/** Bytes before the text, by op. */
const HEADER_SIZES: Record<string, number> = {
  ...{ A: 17, T: 9, B: 9, R: 9, N: 9, K: 9, M: 1, L: 1, E: 1 }, // protocol 1
  ...{ H: 9, C: 9, U: 9, I: 26, F: 11 }, // its extensions
};

/** Return the reply at `start`, or undefined if it is incomplete. */
export function parseReply(data: string, start: number): Reply | undefined {
  const op = data[start]!;
  if (op === "\n") return { op, token: "", owner: "", text: "", end: start + 1 };
  const head = HEADER_SIZES[op];
  if (!head) throw new MalformedError(`a reply begins with ${JSON.stringify(op)}`);
  const at = start + head;
  const end = data.indexOf("\n", at);
  if (end < 0 ? data.length - start > MAX_FRAME : end - start > MAX_FRAME) {
    throw new MalformedError(`a reply is longer than ${MAX_FRAME} bytes`);
  }
  if (end < 0) return undefined;
  if (op === "I" || op === "F") {
    return { op, token: "", owner: data.slice(start + 1, start + 9), text: data.slice(start + 9, end), end: end + 1 };
  }
  if (head > 1 && end === at) throw new MalformedError("a reply has no key");
  const reply = { op, token: "", owner: "", text: data.slice(at, end), end: end + 1 };
  if (op === "A") {
    reply.token = data.slice(start + 1, start + 9);
    reply.owner = data.slice(start + 9, at);
    if (reply.token === NO_TOKEN) throw new MalformedError("a grant has token 0");
  } else if ("TBCU".includes(op)) {
    reply.owner = data.slice(start + 1, at);
  } else if (head > 1) {
    reply.token = data.slice(start + 1, at);
  }
  return reply;
}

/** Return the revision N from the text of the first hello's reply, `1+N`, or 0 if that has none. */
export function parseRevision(text: string): number {
  return Number(/^1\+(\d+)$/.exec(text)?.[1] ?? 0);
}

/** Return whether the server requires a secret, and its nonce. */
export function parseGreeting(line: string): { required: boolean; nonce: string } {
  const match = /^(none|SHA-256) ([\w-]{8})$/.exec(line);
  if (!match || line.endsWith("\n")) {
    const start = JSON.stringify(line.slice(0, 40));
    throw new MalformedError(`the server's first line, ${start}, is not a greeting of this protocol`);
  }
  return { required: match[1] !== "none", nonce: match[2]! };
}

/** Return the response to the server's challenge, which proves that the client has the secret. */
export function digest(secret: Uint8Array, nonce: string): string {
  return createHash("sha256").update(secret).update(nonce).digest("base64url");
}

const scratch = Buffer.alloc(8);

export function encodeToken(token: bigint): string {
  scratch.writeBigUInt64BE(token);
  return scratch.toString("latin1");
}

/** Encode a number below 2^32 in 4 bytes. */
function encodeWord(n: number): string {
  return String.fromCharCode(n >>> 24, (n >>> 16) & 255, (n >>> 8) & 255, n & 255);
}

/** Encode a number below 2^53 in 8 bytes. */
export function encodeOwner(n: number): string {
  return encodeWord(Math.floor(n / 2 ** 32)) + encodeWord(n % 2 ** 32);
}

export function decodeToken(bytes: string): bigint {
  scratch.write(bytes, "latin1");
  return scratch.readBigUInt64BE();
}

export function encodeText(text: string): string {
  return Buffer.from(text).toString("latin1");
}

export function decodeText(bytes: string): string {
  return Buffer.from(bytes, "latin1").toString();
}
