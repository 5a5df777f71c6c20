/**
 * Turns a reply into the outcome of the call that it answers: a result, an error, or a retry.
 *
 * A *keep* is a ticket's last lease extension; unlike a renewal, it has no renewedLease. A *copy* is one transmission
 * of a call. MAX_HOLD is the server's limit on a lock's total time. § cites client-rules.md.
 */
import * as codec from "./codec.js";
import type { Connection } from "./connection.js";
import {
  BusyError,
  DeniedError,
  IndeterminateError,
  NoExtensionsError,
  NotHeldError,
  PausedError,
  RefusedError,
  type TicketingError,
  UnavailableError,
  WaitTimeoutError,
} from "./errors.js";
import { bareKey } from "./permits.js";
import { type Call, SECOND } from "./state.js";

/** The pause before a keep is sent again that the server could not store. */
const KEEP_RETRY_DELAY = SECOND;

/** The part of `Core` that completes calls, or sends them again at once (requeue) or later (park). */
export interface Completer {
  complete(call: Call, error?: TicketingError): void;
  requeue(calls: Call[], now: number, resent: boolean): void;
  park(call: Call, until: number): void;
}

/** Handle A (granted), T (timeout), U (unavailable), B (busy), or F for a doubt. */
export function completeAcquire(core: Completer, call: Call, reply: codec.Reply): void {
  if (reply.op === "A") {
    call.token = reply.token;
    core.complete(call);
  } else if (reply.op === "T" || reply.op === "F") {
    call.doubted = reply.op === "F";
    core.complete(call, new WaitTimeoutError("timed out waiting for the lock: another program has the key"));
  } else if (reply.op === "U") {
    core.complete(
      call,
      new PausedError(
        "the server is unavailable: paused after a crash or recovery; `ticketing status` on its host shows the time left",
      ),
    );
  } else {
    core.complete(call, new BusyError("a limit of the server is reached"));
  }
}

/** Handle R (released), N (not held), K (extended) or C (cancelled). */
export function completeResendable(
  core: Completer,
  session: Connection,
  call: Call,
  reply: codec.Reply,
  now: number,
): void {
  call.confirmed = reply.op !== "N";
  if (call.kind === "cancel") {
    // A cancel that reaches the same server on another channel (channels.ts) may have overtaken its acquire. It then
    // stays unconfirmed, and a failed wait is reported as indeterminate (waiting.ts).
    call.confirmed = call.sentOn?.address !== session.address || call.sentOn.channel === session.channel;
    core.complete(call);
  } else if (call.confirmed && call.racesLateCopy) {
    // A shorter extension in flight elsewhere may undo this keep, so resend it afterwards.
    call.resent = true;
    call.parkedError = new IndeterminateError("an earlier extension is unanswered, and may still shorten the lease");
    core.park(call, now);
  } else if (call.confirmed || (call.resent && call.keptUntil <= now && now < call.expiry)) {
    // If a resent release gets N within the lease, an earlier copy has probably succeeded (§3.2). So has that of a
    // scheduled job's keep, whose time has run out since (§13.3).
    core.complete(call);
  } else {
    const again = call.resent ? ", or an earlier release did it, whose answer was lost" : "";
    core.complete(call, new NotHeldError(`the token does not hold the key: its lease has expired${again}`));
  }
}

/** Handle F: the server has refused the request, and not executed it (§7.9). */
export function completeRefused(core: Completer, session: Connection, call: Call, reason: number, now: number): void {
  if (call.kind === "extend" && reason === codec.ABOVE_MAX_HOLD) {
    handleAboveMaxHold(core, session, call, now);
  } else if (call.kind === "extend" && reason === codec.CANNOT_STORE) {
    const kind = call.resent ? IndeterminateError : UnavailableError;
    const error = new kind(
      "the server is unavailable: its disk cannot store the extension; or, after a crash, the hold has no place in its quota",
    );
    if (call.renewedLease || now + KEEP_RETRY_DELAY >= call.retryUntil) {
      core.complete(call, error);
    } else {
      call.parkedError = error;
      core.park(call, now + KEEP_RETRY_DELAY);
    }
  } else {
    const key = JSON.stringify(codec.decodeText(bareKey(call.key)));
    const refusal =
      reason === codec.DENIED
        ? new DeniedError(`access to ${key} is denied for user ${JSON.stringify(session.user)}`)
        : new RefusedError(`the server refuses the request, with reason ${reason}`);
    refuse(core, call, refusal);
  }
}

/** Fail a call whose latest copy was not executed. An earlier copy of a release or a keep may have been. */
export function refuse(core: Completer, call: Call, refusal: TicketingError): void {
  const doubtful = call.resent && (call.kind === "release" || (call.kind === "extend" && !call.renewedLease));
  const text = `${refusal.message}; an earlier copy may have been executed`;
  core.complete(call, doubtful ? new IndeterminateError(text, { cause: refusal }) : refusal);
}

/** Handle an extension that was refused because it would exceed the server's MAX_HOLD. */
function handleAboveMaxHold(core: Completer, session: Connection, call: Call, now: number): void {
  const shorter = call.seconds - 1 - Math.floor((now - call.sentAt) / SECOND); // expires up to a second earlier
  if (call.succeededLease && shorter <= 0) {
    call.seconds = 0; // a keep of 0 s follows (§13.3)
    core.requeue([call], now, false);
  } else if (now + call.seconds * SECOND <= call.maxExpiry) {
    // The known MAX_HOLD allows this extension, so it was lowered.
    core.complete(call, new NoExtensionsError(`the server's MAX_HOLD is ${session.maxHold / SECOND} s now`));
  } else if (!call.renewedLease && shorter > 0) {
    call.seconds = shorter; // a keep takes what MAX_HOLD still allows
    core.requeue([call], now, false);
  } else {
    const text = "the server refuses an extension, which may have come too late for its MAX_HOLD";
    core.complete(call, new IndeterminateError(text));
  }
}
