/** What the core knows of calls and grants. */
import type { TicketingError } from "./errors.js";

export const SECOND = 1000;
export const RELEASE_TIMEOUT = 5 * SECOND; // §3.1
/** A server allows no more (protocol.md §8.5). */
export const HANDSHAKE_TIMEOUT = 10 * SECOND;
/** A release without an answer is sent again, then after twice that (§3.4). */
export const RESEND_AFTER = SECOND;
/** An acquire with wait 0 has this to reach a server, and for its answer (§2.4). */
export const IMMEDIATE_TIMEOUT = 5 * SECOND;
/** Return how much of its lease a job needs to start. With less, there is no time to extend it (§8.4). */
export const jobBudget = (leaseSeconds: number): number => (leaseSeconds * SECOND) / 4;
/** For the answer to an extension above 250 s, which the server writes to disk first. */
export const STORE_TIMEOUT = 5 * SECOND;

/** The note of a lease that the server has answered with N. */
export const FREED_NOTE = "; the server says that the token no longer holds the key; an operator may have freed it";

/** The note of a lease that has expired while the client could not run. */
export const STALLED_NOTE =
  "; no renewal could be attempted, because the event loop was blocked or the process stalled";

export type Kind =
  | "acquire"
  | "release"
  | "compensation" // releases a grant that no caller got
  | "extend"
  | "cancel" // withdraws an acquire whose outcome reaches no caller
  | "maxHold" // asks for that setting, and changes nothing at the server
  | "inspect"
  | "tombstone" // a copy of an extension that was given up, and may still be executed (§5.5)
  | "group"; // is never sent: it waits for other calls, or for its deadline

/** An acquire, a release or an extension on its way. */
export class Call {
  /** Tells the caller the outcome. Undefined: no caller waits. */
  waiter: (() => void) | undefined;
  /** Sent: when to stop waiting for the answer, or to send it again. */
  replyDeadline = 0;
  completed = false;
  /** Settled without success. */
  error: TicketingError | undefined;
  /** The limit of an acquire, also in its extensions. */
  holderLimit = 1;
  /** The holder's name in an acquire and its extensions. Empty: the client's. */
  name = "";
  /** Only a server that has answered H can execute it. */
  needsExtensions: boolean;
  /** While it is queued, it keeps the process alive until then. With 0, it never does, even when sent. */
  keepAliveUntil = Infinity;
  /** When its caller began to wait. */
  waitStart = 0;
  /** Where an acquire was sent, also in its cancellation. */
  sentOn: { address: string; channel: number } | undefined;
  /** Of an inspect. */
  inspectReply = "";

  // Of an acquire:
  /** Seconds. */
  leaseSeconds = 0;
  /** Wait 0. */
  immediate = false;
  /** Overdue was put off once. */
  graceUsed = false;
  /** If it is granted from now on, the lease began later than this (§2.11). */
  leaseStart = 0;
  /** When since is to be renewed. */
  probeAt = Infinity;
  /** Of the grant. */
  token = "";
  /** Another attempt follows if this one is lost (§8.4). */
  survives = false;
  /** With other limits. */
  mixesLimits = false;
  /** An acquire of hold or lead. */
  isJob = false;
  /** Its caller has had a place in the queue. */
  isRetry = false;
  /** When to check next that it has reached the server (§8.4). */
  pingCheckAt = Infinity;
  /** It was given up by that check. */
  arrivalUnconfirmed = false;
  /** The server took only a part of the wait. */
  waitTruncated = false;
  cancellation: Call | undefined;

  // Of a release or an extension:
  /** The lease ends then at the earliest; 0: not known. */
  expiry = 0;
  /** An earlier one may have been executed. */
  resent = false;
  resendCount = 0;
  /** The server has said that this request succeeded. */
  confirmed = false;
  /** Of an extension. Its since is when it was sent. */
  seconds = 0;
  /** Of an extension: the server refuses a lease that ends later, because of MAX_HOLD. */
  maxExpiry = 0;
  /** Of a keep: the disk's refusal is final from then on. */
  retryUntil = Infinity;
  /** In the background. */
  renewedLease: Lease | undefined;
  /** When it was last overdue, and its link was given more time (§7.8). */
  pingedAt = 0;
  /** When it was sent, a shorter extension was unanswered on another link (§5.5). */
  mayBeUndone = false;

  constructor(
    readonly kind: Kind,
    /** Owner of an acquire or a cancellation, token of the others. */
    readonly id: string,
    readonly key: string,
    readonly deadline: number,
  ) {
    this.needsExtensions = key.includes(" ");
  }

  /** What its reply repeats. */
  get replyKey(): string {
    return this.kind === "inspect" ? this.id : this.id + this.key;
  }
}

/** A grant that a caller has. */
export class Lease {
  /** The limit of its acquire. */
  holderLimit = 1;
  /** The name of its acquire. */
  name = "";
  /** It ends then at the earliest. */
  expiry: number;
  /** It is extended up to this time. */
  maxExpiry = 0;
  /** When it is to be extended, or released. */
  dueAt = Infinity;
  /** It is released then. */
  releaseWhenDue = false;
  /** Ends is so much earlier than the server's lease. */
  expiryMargin = 0;
  /** Not earlier than the grant. */
  receivedAt: number;
  /** Why it is not extended in full, as the end of a message. */
  lossNote = "";
  /** Its last release is resent in the background if it gets no answer (§9.3). */
  resendsRelease = false;
  /** Its latest automatic extension. */
  renewal: Call | undefined;
  /** Is called when the server says that it is lost. */
  onLost: (() => void) | undefined;

  constructor(
    readonly key: string,
    readonly token: string,
    public seconds: number,
    /** Not later than the grant. */
    readonly grantedAfter: number,
  ) {
    this.receivedAt = grantedAfter;
    this.expiry = grantedAfter + seconds * SECOND;
  }
}
