/**
 * Several permits of a semaphore in one ticket (docs/reference/client-rules.md §7.13).
 *
 * The *text* of their frames is the key and a *mask*, in which bit i stands for the ticket's token plus 1 plus i. A call
 * or a lease has that text in place of its key. An acquire's mask only counts the permits; the grant has its own.
 */
import type { Reply } from "./codec.js";

/** No key set contains it. */
const SEPARATOR = "  ";

/** Return the text of an acquire. */
export function askPermits(key: string, permits: number): string {
  return permits === 1 ? key : key + SEPARATOR + (2n ** BigInt(permits) - 1n).toString(16);
}

export function hasMask(text: string): boolean {
  return text.includes(SEPARATOR);
}

/** Return a frame's keys without the mask. */
export function bareKey(text: string): string {
  return text.split(SEPARATOR, 1)[0]!;
}

/** Whether the reply is a grant with the key, and as many permits, as the text of an acquire of several. */
export function isGrantOf({ op, text }: Reply, asked: string): boolean {
  if (op !== "A" || !hasMask(asked)) return false;
  return bareKey(text) === bareKey(asked) && maskBits(text).length === maskBits(asked).length;
}

/** Return the token of each hold of a ticket. */
export function holdTokens(text: string, token: bigint): bigint[] {
  return hasMask(text) ? maskBits(text).map((bit) => token + 1n + bit) : [token];
}

/** Return the positions of the mask's set bits, or none if the mask is absent or malformed. */
function maskBits(text: string): bigint[] {
  const digits = text.slice(bareKey(text).length + SEPARATOR.length);
  if (!/^[1-9a-f][0-9a-f]{0,15}$/.test(digits)) return [];
  const mask = BigInt(`0x${digits}`);
  const bits: bigint[] = [];
  for (let bit = 0n; mask >> bit > 0n; bit++) if ((mask >> bit) & 1n) bits.push(bit);
  return bits;
}
