/** The frame of a call, for the level that its server has. */
import * as codec from "./codec.js";
import { MAX_LONG_WAIT } from "./inputs.js";
import { type Call, SECOND } from "./state.js";

/** The wait is in milliseconds, and whole seconds below level 2. */
export function acquireRequest(call: Call, wait: number, level: number, now: number): string {
  if (level === 2 && (call.survives || call.repeated)) {
    const waited = call.repeated ? Math.min(now - call.began, MAX_LONG_WAIT) : 0;
    return codec.waitFrame(call.id, wait, call.lease, call.holders, call.mixes, waited, now, call.key);
  }
  if (level > 0 && (call.needsExtensions || call.survives)) {
    return codec.acquireWithFrame(call.id, wait / SECOND, call.lease, call.holders, call.key);
  }
  return codec.acquireFrame(call.id, wait / SECOND, call.lease, call.key);
}

export function repeatableRequest(call: Call, level: number): string {
  if (call.kind === "cancel") return codec.cancelFrame(call.id, call.key);
  if (call.kind === "inspect") return codec.inspectFrame(call.id, call.key);
  if (call.kind !== "extend" && call.kind !== "maxHold") return codec.releaseFrame(call.id, call.key);
  if (level === 0) return codec.extendFrame(call.id, call.seconds, call.key);
  const renew = level === 2 ? codec.RENEW : codec.SET;
  return codec.extendWithFrame(call.id, call.seconds, call.holders, call.extends ? renew : codec.KEEP, call.key);
}
