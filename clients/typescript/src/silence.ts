/**
 * Notices that a session's server has stopped answering. Times are milliseconds; § cites client-rules.md.
 *
 * A server that is silent while callers wait may just have nothing to grant, or it may be gone. The session finds out
 * by sending something that is always answered: a *probe* (a release of token 0) or a *ping* (a repeated hello).
 *
 * - While acquires wait, it checks for input twice a second, and probes after 5 s of silence. After 10 s the server
 *   counts as hung, and the acquires are abandoned (§2.12).
 * - In a cluster it probes after 1 s. After 2 s the session is *suspected*, and the client polls for a leader (§2.13).
 * - Other requests are resendable. An overdue one is resent on another session, but only if a ping is unanswered too,
 *   because the server may be waiting for its disk (§3.4, §7.8).
 *
 * The Go client checks at other intervals, and mostly by ping; the rules allow both. Probes have a second purpose here:
 * they move forward the time from which a waiting acquire's lease counts (session.ts).
 */
import { type Call, PING_AFTER, SECOND } from "./state.js";

/** A reply may be this late (§2.7). */
export const REPLY_GRACE = 250;
/** A timer this late means that the process stalled (§2.7). */
const STALL_THRESHOLD = 50;
/** The ping of checkPing may be this early. */
const PING_ADVANCE = SECOND / 4;
const SILENCE_CHECK_INTERVAL = SECOND / 2;
// The stages of silence, counted in checks without input:
const PROBE_AFTER = 10;
const HUNG_AFTER = 2 * PROBE_AFTER;
const CLUSTER_PROBE_AFTER = 2;
const SUSPECT_AFTER = 2 * CLUSTER_PROBE_AFTER; // only in a cluster

type Verdict = "suspected" | "hung";

/** Postpone an overdue call, once, if this process has stalled: its reply may be unread in the socket (§3.6). */
export function maybeWaitAfterStall(call: Call, now: number): void {
  if (now - call.replyDeadline < STALL_THRESHOLD || call.stallGraceUsed) return;
  if (call.kind === "tombstone" || now + REPLY_GRACE >= call.stallGraceLimit) return;
  call.stallGraceUsed = true;
  call.replyDeadline = now + REPLY_GRACE;
}

/** Judges the silence of one session, which sends the probes and pings, and acts on the verdict. */
export class SilenceDetector {
  /** The time of the last input, or else of the dial. */
  lastReadAt = 0;
  /** The time of the next check. Infinity while no acquire waits. */
  checkAt = Infinity;
  /** The server is silent, and another one may be the leader by now. */
  suspected = false;
  /** A ping was sent since the last input. */
  pinged = false;
  /** Checks since the last input. */
  private silentChecks = 0;

  constructor(now: number) {
    this.lastReadAt = now;
  }

  noteInput(now: number): void {
    this.lastReadAt = now;
    this.suspected = this.pinged = false;
    this.silentChecks = 0;
  }

  notePing(): void {
    this.pinged = true;
  }

  clearSuspicion(): void {
    this.suspected = false;
  }

  startChecks(now: number): void {
    this.checkAt = now + SILENCE_CHECK_INTERVAL;
    this.silentChecks = 0;
  }

  /** Count a silent check if one is due, and return its verdict, if any. It can make an acquire's probe due. */
  check(acquires: ReadonlyMap<string, Call>, isProbing: boolean, inCluster: boolean, now: number): Verdict | undefined {
    if (now < this.checkAt) return undefined;
    if (acquires.size === 0) {
      this.checkAt = Infinity;
      this.suspected = false;
      return undefined;
    }
    // A late check means that the process stalled, and input may be unread.
    if (now - this.checkAt < STALL_THRESHOLD) this.silentChecks++;
    this.checkAt = now + SILENCE_CHECK_INTERVAL;
    const probeAfter = inCluster ? CLUSTER_PROBE_AFTER : PROBE_AFTER;
    if (this.silentChecks >= probeAfter && !isProbing) {
      const waiting = [...acquires.values()].find((call) => call.probeAt !== Infinity);
      if (waiting) {
        this.silentChecks = probeAfter; // count on from here, so that the probe has time
        waiting.probeAt = now;
      }
    }
    if (this.silentChecks >= HUNG_AFTER) return "hung";
    if (inCluster && this.silentChecks >= SUSPECT_AFTER) {
      this.suspected = true;
      return "suspected";
    }
    return undefined;
  }

  /**
   * Postpone an overdue call and send a ping, unless the call's previous ping is unanswered. A server that
   * answers pings is alive, and may only be waiting for its disk (§7.8).
   */
  maybeWaitLonger(call: Call, now: number, ping: () => void): void {
    if (now < call.replyDeadline || now >= call.deadline || this.lastReadAt < call.pingedAt) return;
    call.pingedAt = now;
    call.replyDeadline = Math.min(call.deadline, now + PING_AFTER * 2 ** call.resendCount);
    call.stallGraceUsed = false; // another stall may hide the reply to this ping
    ping();
  }

  /**
   * Check that a NAT has not dropped the connection under a waiting first attempt (§8.4).
   *
   * A ping is due at pingCheckAt. If no input has arrived 1 s after that, this sets pingCheckFailed. So that calls
   * share their ticks, any tick sends a ping that is nearly due, and ends a check that has had its input.
   */
  checkPing(call: Call, now: number, ping: () => void): void {
    if (call.pingedAt === 0) {
      if (call.pingCheckAt > now + PING_ADVANCE) return;
      call.pingedAt = now;
      call.pingCheckAt = Math.max(now, call.pingCheckAt) + SECOND;
      ping();
    } else if (this.lastReadAt >= call.pingedAt) {
      call.pingCheckAt = Infinity;
    } else if (now - call.pingCheckAt >= STALL_THRESHOLD && !call.stallGraceUsed) {
      call.stallGraceUsed = true; // this process has stalled, so the reply may be unread in the socket
      call.pingCheckAt = now + REPLY_GRACE;
    } else if (call.pingCheckAt <= now) {
      call.pingCheckFailed = true;
    }
  }
}
