/** What a caller gets for a grant. */
import { now } from "./clock.js";
import { decodeText, decodeToken } from "./codec.js";
import { IndeterminateError, LeaseExpiredError, NoExtensionsError, NotHeldError, ReleaseError } from "./errors.js";
import { checkKeep } from "./inputs.js";
import type { Lease } from "./state.js";

/** What a ticket needs of its client. */
export interface Releaser {
  maxHoldMs(): Promise<number>;
  sendRelease(key: string, token: string, ends: number, resent: boolean): Promise<boolean>;
  forget(lease: Lease): void;
  keepLocked(lease: Lease, ms: number, maxHoldMs: number): Promise<void>;
}

export function holdLimit(maxHoldMs: number): string {
  return `the server's MAX_HOLD is ${maxHoldMs / 1000} s${maxHoldMs === 0 ? ", so no lease is extended" : ""}`;
}

/** Wait for a release behind work that has run: no error of the three classes may come from it. */
export async function releaseAfterWork(key: string, release: Promise<void>): Promise<void> {
  try {
    await release;
  } catch (error) {
    const { message } = error as Error;
    throw new ReleaseError(`the work has run, and the release of ${JSON.stringify(key)} failed: ${message}`, {
      cause: error,
    });
  }
}

/** A grant. Its holder may be in the critical section until it is released, or until its lease ends. */
export class Ticket implements AsyncDisposable {
  readonly key: string;
  private released: Promise<void> | undefined;
  private resent = false;
  private kept = false;
  private keptInTime = false;
  private confirmed = false;
  private expiry: AbortController | undefined;

  // Not shown when the ticket is printed: the client knows the secret.
  readonly #client: Releaser;
  readonly #lease: Lease;

  /** @internal */
  constructor(client: Releaser, lease: Lease) {
    this.#client = client;
    this.#lease = lease;
    this.key = decodeText(lease.key);
  }

  /**
   * The fencing token: greater than that of every earlier grant. Send it along with each write that the key protects,
   * and let the store refuse a lower one than it has seen.
   */
  get token(): bigint {
    return decodeToken(this.#lease.token);
  }

  /** The sorted keys of a set, or the one key of any other ticket. */
  get keys(): string[] {
    return this.key.split(" ");
  }

  /** Milliseconds until the lease ends; 0 afterwards. It never promises more than the server's lease has. */
  get remainingMs(): number {
    return Math.max(0, this.#lease.ends - now());
  }

  /**
   * Whether the key is certainly yours: it was not released, and its lease has not ended.
   *
   * It is right in the first statement after a pause, also when the process was stopped or the machine suspended.
   */
  get held(): boolean {
    return !this.released && !this.resent && !this.kept && !this.expiry?.signal.aborted && now() < this.#lease.ends;
  }

  /** Is aborted when the lease ends, with a `LeaseExpiredError` as the reason. Pass it on to what you call. */
  get signal(): AbortSignal {
    if (!this.expiry) {
      const expiry = new AbortController();
      this.expiry = expiry;
      this.#lease.onLost = () => queueMicrotask(() => this.watch(expiry));
      this.watch(expiry);
    }
    return this.expiry.signal;
  }

  /** The timer's clock may stand still while the machine is suspended. */
  private watch(expiry: AbortController): void {
    if (this.released || this.kept) return;
    const remaining = this.remainingMs;
    const again = () => {
      this.watch(expiry);
    };
    if (remaining > 0) setTimeout(again, Math.min(remaining, 1000)).unref();
    else expiry.abort(this.expire());
  }

  /** @internal The lease has ended, and no late answer revives it. */
  expire(options?: ErrorOptions): LeaseExpiredError {
    this.#lease.ends = 0;
    return new LeaseExpiredError(`the lease of ${JSON.stringify(this.key)} has expired${this.#lease.note}`, options);
  }

  /** @internal */
  has(lease: Lease): boolean {
    return lease === this.#lease;
  }

  /**
   * Release the key. It is sent for up to 5 s. Calling it again is safe.
   *
   * The error is a `NotHeldError` if the lease had ended, and an `IndeterminateError` if no answer came.
   */
  release(): Promise<void> {
    this.released ??= this.releaseOnce();
    return this.released;
  }

  private async releaseOnce(): Promise<void> {
    const { key, token, ends } = this.#lease;
    this.#client.forget(this.#lease);
    try {
      this.confirmed = await this.#client.sendRelease(key, token, ends, this.resent);
      if (!this.confirmed) {
        const why = "a reply was lost, or the server lost the lock";
        process.emitWarning(`the release of ${JSON.stringify(this.key)} is not confirmed: ${why}`, "TicketingWarning");
      }
    } catch (error) {
      if (error instanceof NotHeldError) error.message += this.#lease.note;
      if (error instanceof IndeterminateError) {
        this.resent = true; // and the next call sends another one
        this.released = undefined;
      }
      throw error;
    }
  }

  /**
   * Whether the server has said that the ticket held the key until its release.
   *
   * It is false after a successful release that had to be sent again and found the key gone: either the first one was
   * executed, or the server lost the lock in a restart.
   */
  get releaseConfirmed(): boolean {
    return this.confirmed;
  }

  /** @internal Tell the work to stop. The lease is still extended (§9.1). */
  resign(reason: unknown): void {
    this.expiry ??= new AbortController();
    this.expiry.abort(reason);
  }

  /** @internal Whether `keep` has left the key locked. */
  get staysLocked(): boolean {
    return this.kept;
  }

  /** @internal Whether `keep` was called while the key was held, so that a leader's work is done. */
  get finished(): boolean {
    return this.keptInTime;
  }

  /** @internal Whether the key was released, or left locked by `keep`. */
  get givenBack(): boolean {
    return this.kept || this.released !== undefined;
  }

  /** Leave the key locked until so long after its grant, and then free. */
  async keep(ms: number): Promise<void> {
    checkKeep(ms);
    try {
      await this.keepOrRelease(ms);
    } catch (error) {
      if (error instanceof NotHeldError) this.keptInTime = false;
      throw error;
    }
  }

  private async keepOrRelease(ms: number): Promise<void> {
    const lease = this.#lease;
    if (lease.received + ms <= now()) {
      this.keptInTime ||= now() < lease.ends;
      return this.release();
    }
    const most = await this.#client.maxHoldMs().finally(() => {
      this.#client.forget(lease); // else it would be extended up to MAX_HOLD
    });
    // After a crash, the server could accept an extension (protocol.md §3.11).
    if (now() >= lease.ends) throw new NotHeldError(`the lease has expired${lease.note}`);
    if (ms > most && lease.granted + ms > lease.ends) {
      throw new NoExtensionsError(`the key cannot stay locked for ${ms} ms: ${holdLimit(most)}`);
    }
    this.kept = this.keptInTime = true;
    await this.#client.keepLocked(lease, ms, most);
  }

  /** Release the key at the end of an `await using` block. The error is a `ReleaseError`. */
  [Symbol.asyncDispose](): Promise<void> {
    return releaseAfterWork(this.key, this.kept ? Promise.resolve() : this.release());
  }
}

/** The tickets of several keys, sorted by key. */
export interface Tickets extends ReadonlyArray<Ticket> {
  /** Return the ticket of a key. It throws a `RangeError` if there is none. */
  get(key: string): Ticket;
}

export function byKey(tickets: readonly Ticket[]): Tickets {
  const get = (key: string): Ticket => {
    const ticket = tickets.find((one) => one.key === key);
    if (!ticket) throw new RangeError(`no ticket has the key ${JSON.stringify(key)}`);
    return ticket;
  };
  return Object.defineProperty(tickets, "get", { value: get }) as Tickets;
}
