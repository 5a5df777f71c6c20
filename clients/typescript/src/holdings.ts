/** An index of the leases that the callers of one client hold. */
import { bareKey } from "./permits.js";
import type { Lease } from "./state.js";

/** Maps each key to its leases. A lease on several keys (a set, joined by spaces) is listed under each. */
export class Holdings {
  private readonly byKey = new Map<string, Set<Lease>>();
  /** Calls of add left until it prunes expired leases, which their holders may never release. */
  private untilPrune = 0;

  add(lease: Lease, now: number): void {
    if (--this.untilPrune < 0) {
      for (const leases of this.byKey.values()) for (const old of leases) if (old.expiry <= now) this.delete(old);
      this.untilPrune = 1024 + this.byKey.size;
    }
    for (const key of keysOf(lease.key)) this.byKey.set(key, (this.byKey.get(key) ?? new Set<Lease>()).add(lease));
  }

  delete(lease: Lease): void {
    for (const key of keysOf(lease.key)) {
      const leases = this.byKey.get(key);
      if (leases?.delete(lease) && leases.size === 0) this.byKey.delete(key);
    }
  }

  /** Tell whether any lease is unexpired. */
  any(now: number): boolean {
    for (const leases of this.byKey.values()) for (const lease of leases) if (now < lease.expiry) return true;
    return false;
  }

  /** Return the unexpired leases on any of the space-separated keys. */
  of(keys: string, now: number): Lease[] {
    return keysOf(keys).flatMap((key) => [...(this.byKey.get(key) ?? [])].filter((lease) => now < lease.expiry));
  }
}

/** Split a key set, and drop a mask. The test makes the common case, a single key, much faster. */
function keysOf(set: string): string[] {
  return set.includes(" ") ? bareKey(set).split(" ") : [set];
}
