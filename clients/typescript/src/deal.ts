/**
 * A contract between the workers of all releases and languages (docs/reference/client-rules.md §14.2, §14.3). A change
 * to the group's hash or to `deal` needs another group key.
 */
import { createHash } from "node:crypto";

/** Return the keys without duplicates, sorted by their UTF-8 bytes. JavaScript's own order is that of UTF-16. */
export function distinctKeys(keys: readonly string[]): string[] {
  return [...new Set(keys)].sort((a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b)));
}

/**
 * Return the key on which the workers of these distinct, sorted keys meet. It begins with the first key, so it has that
 * key's permission and quota.
 */
export function groupKey(keys: readonly string[]): string {
  const digest = createHash("sha256").update(keys.join(" ")).digest("hex");
  return `${keys[0]}/workers-${digest.slice(0, 8)}`;
}

export function seatKey(group: string, seat: number): string {
  return `${group}/${seat}`;
}

/**
 * Return the shares of n seats, whose sizes differ by at most 1. It adds one seat at a time, which takes the keys that
 * the earlier seats then have too many. So a new seat moves no other key.
 */
export function deal(keys: readonly string[], n: number): string[][] {
  const shares = [[...keys]];
  for (let seats = 2; seats <= n; seats++) {
    const taken: string[] = [];
    shares.forEach((share, seat) => {
      const size = Math.ceil((keys.length - seat) / seats);
      if (share.length > size) taken.push(...share.splice(size));
    });
    shares.push(taken);
  }
  return shares;
}
