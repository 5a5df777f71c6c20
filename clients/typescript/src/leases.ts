/** The part of the core that extends leases, releases them later, and reports their loss (client-rules.md §5). */
import { NoExtensionsError, NotHeldError, RefusedError } from "./errors.js";
import { Holdings } from "./holdings.js";
import { MAX_LEASE } from "./inputs.js";
import { Call, FREED, Lease, RELEASE_LIMIT, SECOND, STALLED, STORE_LIMIT } from "./state.js";

/** A leader stops so long before another one can begin, or a tenth of the lease before (§6). */
const LEAD_MARGIN = 500;

export abstract class Leases {
  readonly holdings = new Holdings();
  /** Of the extensions, at the last hello. */
  level = 0;
  /** The server's MAX_HOLD in milliseconds. 0: not known, or there are no extensions. */
  maxHold = 0;
  /** Nothing is acquired or renewed any more. */
  closing = false;
  /** To be extended, or released later. */
  protected readonly leases = new Set<Lease>();
  /** No ticket outlasts it. */
  protected heldUntil = 0;
  /** When advance is due. */
  next = Infinity;
  /** Of the last advance. */
  protected time = 0;

  abstract watch(time: number): void;
  abstract compensate(key: string, token: string, now: number): void;
  protected abstract submit(call: Call): void;

  /** Have the lease end so many seconds from now. */
  extend(lease: Lease, seconds: number, now: number): Call {
    const limit = seconds * SECOND > MAX_LEASE || this.level === 2 ? 3 * STORE_LIMIT : RELEASE_LIMIT;
    const call = new Call("extend", lease.token, lease.key, Math.min(lease.ends, now + limit));
    call.holders = lease.holders;
    call.name = lease.name;
    call.needsExtensions ||= lease.holders > 1;
    call.seconds = seconds;
    call.began = now;
    this.submit(call);
    return call;
  }

  /** Extend the lease whenever a third of it has passed, for as long as MAX_HOLD allows. */
  keepExtending(lease: Lease, maxHold: number): void {
    lease.limit = lease.granted + maxHold * SECOND;
    lease.due = lease.ends - Math.floor((lease.seconds * SECOND * 2) / 3);
    this.lookAfter(lease);
  }

  /** Renew a short first lease at once, and from now on, by so many seconds (§8.5). */
  lengthen(lease: Lease, seconds: number, now: number): Call | undefined {
    lease.seconds = seconds;
    return this.isExtending(lease) ? this.leaseDue(lease, now) : undefined;
  }

  isExtending(lease: Lease): boolean {
    return this.leases.has(lease);
  }

  /** Let a leader stop before another one can begin. */
  endEarly(lease: Lease): void {
    lease.margin = Math.min(lease.seconds * 100, LEAD_MARGIN);
    lease.ends -= lease.margin;
  }

  releaseLater(lease: Lease, when: number): void {
    // An extension that is under way does not change this one.
    const later = new Lease(lease.key, lease.token, lease.seconds, lease.granted);
    later.due = when;
    later.releases = true;
    this.lookAfter(later);
  }

  private lookAfter(lease: Lease): void {
    if (this.closing) return; // it ends as it stands
    this.leases.add(lease);
    this.watch(lease.due);
  }

  /** Send no renewal while a keep is in flight. Return what resumes them. */
  pauseRenewals(lease: Lease): (now: number) => void {
    const renewed = this.leases.delete(lease);
    return (now) => {
      if (lease.due === Infinity) lease.due = now; // its renewal may have been dropped
      if (renewed && lease.ends > 0) this.lookAfter(lease);
    };
  }

  /** The lease is released, or ends as it stands. */
  forget(lease: Lease): void {
    this.holdings.delete(lease);
    this.leases.delete(lease);
  }

  /** The server was restarted without MAX_HOLD (§5.3). */
  stopExtending(): void {
    this.maxHold = 0;
    for (const lease of this.leases) {
      lease.note = "; the server's MAX_HOLD is 0 now";
      if (!lease.releases) this.leases.delete(lease);
    }
  }

  private leaseDue(lease: Lease, now: number): Call | undefined {
    if (lease.releases) {
      this.leases.delete(lease);
      this.compensate(lease.key, lease.token, now);
      return;
    }
    const seconds = Math.min(lease.seconds, Math.floor((lease.limit - now) / SECOND));
    if (seconds < lease.seconds) {
      lease.note = `; the server's MAX_HOLD ends every lock after ${(lease.limit - lease.granted) / SECOND} s`;
    }
    if (now >= lease.ends || now + seconds * SECOND <= lease.ends) {
      this.leases.delete(lease); // too late, or nothing is left of MAX_HOLD
      return;
    }
    lease.due = Infinity; // until this one is answered
    const call = this.extend(lease, seconds, now);
    call.extends = lease;
    call.limit = lease.limit;
    lease.renewal = call;
    return call;
  }

  protected extended(call: Call, lease: Lease): void {
    if (lease.ends === 0) {
      this.forget(lease); // its loss was reported
    } else if (!call.error) {
      if (call.seconds === lease.seconds) lease.note = "";
      lease.ends = call.since + call.seconds * SECOND - lease.margin;
      this.heldUntil = Math.max(this.heldUntil, lease.ends);
      lease.due = call.since + Math.floor((lease.seconds * SECOND) / 3);
    } else if (call.error instanceof NotHeldError) {
      lease.ends = 0;
      lease.note = FREED;
      this.forget(lease);
      lease.onLost?.();
    } else if (call.error instanceof NoExtensionsError || call.error instanceof RefusedError) {
      lease.note = `; ${call.error.message}`;
      this.leases.delete(lease);
    } else {
      lease.note ||= `; an extension failed: ${call.error.message}`;
      lease.due = Math.max(call.since, call.began) + SECOND;
    }
    this.watch(lease.due);
  }

  /** Note it if the lease has expired while advance was overdue by a tenth of the lease or more (§9.4). */
  protected noteStall(lease: Lease, now: number): void {
    if (now < lease.ends || !this.leases.has(lease) || lease.note.includes(STALLED)) return;
    if (now - Math.max(this.next, this.time) >= (lease.seconds * SECOND) / 10) lease.note += STALLED;
  }

  protected tickLeases(now: number): void {
    for (const lease of this.leases) {
      if (lease.due <= now) this.leaseDue(lease, now);
      this.watch(lease.due);
    }
  }
}
