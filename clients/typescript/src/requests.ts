/** Chooses the frame for a call, by the server's protocol level: 0 is the base protocol, 1 and 2 extend it. */
import * as codec from "./codec.js";
import { MAX_LONG_WAIT } from "./inputs.js";
import { type Call, SECOND } from "./state.js";

/**
 * Encode an acquire. `wait` is in milliseconds; below level 2 it must be whole seconds. A call with
 * `retriesIndeterminate` uses the server's newest frame. At level 2, a retry reports how long it has waited, to keep
 * its place.
 */
export function acquireRequest(call: Call, wait: number, level: number, now: number): string {
  if (level === 2 && (call.retriesIndeterminate || call.isRetry)) {
    const waited = call.isRetry ? Math.min(now - call.waitStart, MAX_LONG_WAIT) : 0;
    return codec.waitFrame(call.id, wait, call.leaseSeconds, call.holderLimit, call.mixesLimits, waited, now, call.key);
  }
  if (level > 0 && (call.needsLevel1 || call.retriesIndeterminate)) {
    return codec.acquireWithFrame(call.id, wait / SECOND, call.leaseSeconds, call.holderLimit, call.key);
  }
  return codec.acquireFrame(call.id, wait / SECOND, call.leaseSeconds, call.key);
}

/** Encode any call but an acquire. These calls may be resent. */
export function resendableRequest(call: Call, level: number): string {
  if (call.kind === "cancel") return codec.cancelFrame(call.id, call.key);
  if (call.kind === "inspect") return codec.inspectFrame(call.id, call.key);
  if (call.kind !== "extend" && call.kind !== "maxHold") return codec.releaseFrame(call.id, call.key);
  if (level === 0) return codec.extendFrame(call.id, call.seconds, call.key);
  // Only level 2 has RENEW, which never shortens a lease. KEEP is a ticket's last extension, after its work.
  const renew = level === 2 ? codec.RENEW : codec.SET;
  return codec.extendWithFrame(
    call.id,
    call.seconds,
    call.holderLimit,
    call.renewedLease ? renew : codec.KEEP,
    call.key,
  );
}
