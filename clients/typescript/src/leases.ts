/** The part of the core that extends leases, releases them later, and reports their loss (client-rules.md §5). */
import { NoExtensionsError, NotHeldError, RefusedError } from "./errors.js";
import { Holdings } from "./holdings.js";
import { MAX_LEASE } from "./inputs.js";
import { Call, FREED_NOTE, Lease, RELEASE_TIMEOUT, SECOND, STALLED_NOTE, STORE_TIMEOUT } from "./state.js";

/** A leader stops so long before another one can begin, or a tenth of the lease before (§6). */
const MAX_EXPIRY_MARGIN = 500;

export abstract class Leases {
  readonly holdings = new Holdings();
  /** Of the extensions, at the last hello. */
  level = 0;
  /** The server's MAX_HOLD in milliseconds. 0: not known, or there are no extensions. */
  maxHold = 0;
  /** Nothing is acquired or renewed any more. */
  closing = false;
  /** To be extended, or released later. */
  protected readonly scheduledLeases = new Set<Lease>();
  /** No ticket outlasts it. */
  protected heldUntil = 0;
  /** When advance is due. */
  nextTickAt = Infinity;
  /** Of the last advance. */
  protected time = 0;

  abstract scheduleTick(time: number): void;
  abstract compensate(key: string, token: string, now: number): void;
  protected abstract submit(call: Call): void;

  /** Have the lease end so many seconds from now. */
  extend(lease: Lease, seconds: number, now: number): Call {
    const limit = seconds * SECOND > MAX_LEASE || this.level === 2 ? 3 * STORE_TIMEOUT : RELEASE_TIMEOUT;
    const call = new Call("extend", lease.token, lease.key, Math.min(lease.expiry, now + limit));
    call.holderLimit = lease.holderLimit;
    call.name = lease.name;
    call.needsExtensions ||= lease.holderLimit > 1;
    call.seconds = seconds;
    call.waitStart = now;
    this.submit(call);
    return call;
  }

  /** Extend the lease whenever a third of it has passed, for as long as MAX_HOLD allows. */
  startRenewing(lease: Lease, maxHold: number): void {
    lease.maxExpiry = lease.grantedAfter + maxHold * SECOND;
    lease.dueAt = lease.expiry - Math.floor((lease.seconds * SECOND * 2) / 3);
    this.scheduleLease(lease);
  }

  /** Renew a short first lease at once, and from now on, by so many seconds (§8.5). */
  extendTo(lease: Lease, seconds: number, now: number): Call | undefined {
    lease.seconds = seconds;
    return this.isRenewing(lease) ? this.handleDue(lease, now) : undefined;
  }

  isRenewing(lease: Lease): boolean {
    return this.scheduledLeases.has(lease);
  }

  /** Let a leader stop before another one can begin. */
  applyExpiryMargin(lease: Lease): void {
    lease.expiryMargin = Math.min(lease.seconds * 100, MAX_EXPIRY_MARGIN);
    lease.expiry -= lease.expiryMargin;
  }

  releaseLater(lease: Lease, when: number): void {
    // An extension that is under way does not change this one.
    const later = new Lease(lease.key, lease.token, lease.seconds, lease.grantedAfter);
    later.dueAt = when;
    later.releaseWhenDue = true;
    this.scheduleLease(later);
  }

  private scheduleLease(lease: Lease): void {
    if (this.closing) return; // it ends as it stands
    this.scheduledLeases.add(lease);
    this.scheduleTick(lease.dueAt);
  }

  /** Send no renewal while a keep is in flight. Return what resumes them. */
  pauseRenewals(lease: Lease): (now: number) => void {
    const renewed = this.scheduledLeases.delete(lease);
    return (now) => {
      if (lease.dueAt === Infinity) lease.dueAt = now; // its renewal may have been dropped
      if (renewed && lease.expiry > 0) this.scheduleLease(lease);
    };
  }

  /** The lease is released, or ends as it stands. */
  forget(lease: Lease): void {
    this.holdings.delete(lease);
    this.scheduledLeases.delete(lease);
  }

  /** The server was restarted without MAX_HOLD (§5.3). */
  stopExtending(): void {
    this.maxHold = 0;
    for (const lease of this.scheduledLeases) {
      lease.lossNote = "; the server's MAX_HOLD is 0 now";
      if (!lease.releaseWhenDue) this.scheduledLeases.delete(lease);
    }
  }

  private handleDue(lease: Lease, now: number): Call | undefined {
    if (lease.releaseWhenDue) {
      this.scheduledLeases.delete(lease);
      this.compensate(lease.key, lease.token, now);
      return;
    }
    const seconds = Math.min(lease.seconds, Math.floor((lease.maxExpiry - now) / SECOND));
    if (seconds < lease.seconds) {
      lease.lossNote = `; the server's MAX_HOLD ends every lock after ${(lease.maxExpiry - lease.grantedAfter) / SECOND} s`;
    }
    if (now >= lease.expiry || now + seconds * SECOND <= lease.expiry) {
      this.scheduledLeases.delete(lease); // too late, or nothing is left of MAX_HOLD
      return;
    }
    lease.dueAt = Infinity; // until this one is answered
    const call = this.extend(lease, seconds, now);
    call.renewedLease = lease;
    call.maxExpiry = lease.maxExpiry;
    lease.renewal = call;
    return call;
  }

  protected handleRenewalOutcome(call: Call, lease: Lease): void {
    if (lease.expiry === 0) {
      this.forget(lease); // its loss was reported
    } else if (!call.error) {
      if (call.seconds === lease.seconds) lease.lossNote = "";
      lease.expiry = call.leaseStart + call.seconds * SECOND - lease.expiryMargin;
      this.heldUntil = Math.max(this.heldUntil, lease.expiry);
      lease.dueAt = call.leaseStart + Math.floor((lease.seconds * SECOND) / 3);
    } else if (call.error instanceof NotHeldError) {
      lease.expiry = 0;
      lease.lossNote = FREED_NOTE;
      this.forget(lease);
      lease.onLost?.();
    } else if (call.error instanceof NoExtensionsError || call.error instanceof RefusedError) {
      lease.lossNote = `; ${call.error.message}`;
      this.scheduledLeases.delete(lease);
    } else {
      lease.lossNote ||= `; an extension failed: ${call.error.message}`;
      lease.dueAt = Math.max(call.leaseStart, call.waitStart) + SECOND;
    }
    this.scheduleTick(lease.dueAt);
  }

  /** Note it if the lease has expired while advance was overdue by a tenth of the lease or more (§9.4). */
  protected noteStall(lease: Lease, now: number): void {
    if (now < lease.expiry || !this.scheduledLeases.has(lease) || lease.lossNote.includes(STALLED_NOTE)) return;
    if (now - Math.max(this.nextTickAt, this.time) >= (lease.seconds * SECOND) / 10) lease.lossNote += STALLED_NOTE;
  }

  protected tickLeases(now: number): void {
    for (const lease of this.scheduledLeases) {
      if (lease.dueAt <= now) this.handleDue(lease, now);
      this.scheduleTick(lease.dueAt);
    }
  }
}
