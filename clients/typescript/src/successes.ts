/**
 * The keep of a scheduled job tells the server of its success, so it must arrive (client-rules.md §13.3). It stays one
 * call, whose deadline moves on in *rounds* until the lease ends. Once the keep time is over, that call is a release,
 * which is sent as a keep of 0 s.
 */
import { type Call, EXTENSION_TIMEOUT, type Lease, RELEASE_TIMEOUT, SECOND } from "./state.js";

/** Have the next copy of the keep ask for what is left of the keep time. If nothing is, make it a release. */
export function shortenKeep(call: Call, lease: Lease, now: number): void {
  call.seconds = Math.min(call.seconds, Math.ceil((call.keptUntil - now) / SECOND));
  if (call.seconds > 0) return;
  call.kind = "release";
  call.keptUntil = Math.min(call.keptUntil, now);
  lease.hasSucceeded = true;
}

/** Move the deadline of a keep that has timed out, unless the job was told to stop. */
export function maybeBeginRound(call: Call, lease: Lease, now: number): void {
  if (lease.signal?.aborted) return;
  call.deadline = Math.min(now + (call.kind === "extend" ? EXTENSION_TIMEOUT : RELEASE_TIMEOUT), call.expiry);
  call.resendCount = 0;
}
