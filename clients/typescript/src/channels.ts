/**
 * Orders requests across sessions (client-rules.md §5.5, §7.7; protocol-extensions.md E8). core.ts has the terms.
 *
 * A request on a silent or broken session may still execute later, after a cancel or keep that was sent on the next
 * session. So a session announces a channel number and a growing generation, and the server closes the channel's older
 * connection before it serves the new one. After this *takeover*, a request of the old session executes before all
 * requests of the new one, or never.
 *
 * A new session normally reuses the channel. If callers still wait on the old session, the new session gets a new
 * channel instead; once the old session is given up, its channel is *stale*, and a short-lived extra session takes it
 * over.
 */
import { type Session, TOMBSTONE_TTL } from "./session.js";
import { type Call, SECOND } from "./state.js";

/** Numbers the sessions, and knows which channels need a takeover. The connector (connector.ts) dials for them. */
export class Channels {
  /** The last generation given to a session. */
  private generation = 0;
  /** The channel of the latest current session. */
  private channel = 0;
  private readonly staleChannels = new Set<number>();
  /** Closed sessions whose shortening extension may still execute, each with the time to forget it (§5.5). */
  private readonly broken = new Map<Session, number>();
  /** When a takeover may be retried. */
  private takeoverAt = 0;

  /** `sessions` are the connector's sessions that are not closed. */
  constructor(private readonly sessions: ReadonlySet<Session>) {}

  nextGeneration(): number {
    return ++this.generation;
  }

  /**
   * Return the last channel, or a new one if a takeover would fail callers that still wait there (§7.7). Call it after
   * nextGeneration: the new channel is that generation, which was never a channel.
   */
  nextChannel(): number {
    const taken = [...this.sessions].some((other) => other.channel === this.channel && other.acquires.size > 0);
    if (taken) this.channel = this.generation;
    return this.channel;
  }

  /** Go back to the channel of a session that is current again. */
  noteReinstated(session: Session): void {
    this.channel = session.channel;
  }

  /** Note that the older sessions of this session's channel can execute nothing more. */
  noteTakeover(session: Session): void {
    for (const other of [...this.sessions, ...this.broken.keys()]) {
      if (other.channel === session.channel && other.generation < session.generation) {
        other.noteTakenOver();
        this.broken.delete(other);
      }
    }
  }

  markStale(session: Session): void {
    this.staleChannels.add(session.channel);
  }

  /** Return the stale channels that are not in use. */
  toTakeOver(current: Session): number[] {
    const inUse = [...this.sessions].filter((other) => other === current || other.acquires.size > 0);
    return [...this.staleChannels].filter((channel) => !inUse.some((other) => other.channel === channel));
  }

  clearStale(): void {
    this.staleChannels.clear();
  }

  // Late copies of extensions (§5.5)

  /** Remember a closed session if a longer keep must wait for its takeover. */
  noteBroken(session: Session, now: number): void {
    if (!session.takeoverDone && session.hasShorteningExtension) {
      this.broken.set(session, now + TOMBSTONE_TTL);
    }
  }

  expireBroken(now: number): void {
    for (const [session, until] of this.broken) if (until <= now) this.broken.delete(session);
  }

  /** Tell whether a session other than `own` may deliver a late copy: a shorter extension that undoes `call` (§5.5). */
  hasLateCopy(call: Call, own?: Session): boolean {
    return [...this.sessions, ...this.broken.keys()].some((session) => session !== own && session.mayShorten(call));
  }

  /** Tell whether to retry a takeover for which this keep waits: one at a time, and once a second (§7.7). */
  isRetryDue(keep: Call, now: number): boolean {
    if (now < this.takeoverAt || [...this.sessions].some((session) => session.takeoverOnly)) return false;
    return [...this.broken.keys()].some((session) => session.mayShorten(keep));
  }

  /** Make the channels for which this keep waits stale. */
  beginRetry(keep: Call, now: number): void {
    this.takeoverAt = now + SECOND;
    // Ping first: a full server evicts a connection whose client is idle, with its waiting acquires (E12.4).
    for (const session of this.sessions) if (session.acquires.size > 0 && !session.halfClose) session.ping();
    for (const session of this.broken.keys()) if (session.mayShorten(keep)) this.markStale(session);
  }
}
