/** The link to the previous address of a host that DNS no longer knows (docs/reference/client-rules.md §4.2). */
import { parseAddress } from "./inputs.js";
import type { End, Link } from "./link.js";
import type { Call } from "./state.js";

/** Milliseconds between checks whether a ticket still needs the link. */
const POLL = 100;

/** Whether the call renews, keeps or releases a ticket. */
export const isOfTicket = (call: Call): boolean => call.kind === "extend" || (call.kind === "release" && call.ends > 0);

/** What the fallback needs of the core. */
export interface FallbackOwner {
  holds(now: number): boolean;
  dial(address: string, now: number, aside: boolean): Link;
  leaveIfIdle(link: Link, now: number): void;
  watch(time: number): void;
}

/**
 * Another server may have that address, so the link takes only the calls of tickets, and teaches the route nothing.
 * Meanwhile the core keeps trying to open an ordinary link.
 */
export class Fallback {
  /** It takes calls, or is being connected for them. */
  link: Link | undefined;

  constructor(private readonly core: FallbackOwner) {}

  maybeOpen(address: string, now: number, follows = true): void {
    if (this.link || !this.core.holds(now) || !parseAddress(address)) return;
    this.link = this.core.dial(address, now, true);
    this.link.isFallback = true;
    this.link.follows = follows;
  }

  /** Send the calls that it may take. It is not needed beside an ordinary link, or after the last ticket. */
  advance(queue: Set<Call>, replaced: boolean, now: number): void {
    const { link } = this;
    if (!link?.open) return;
    if (replaced || !this.core.holds(now)) {
      this.retire(now);
      return;
    }
    // The link itself answers the question for MAX_HOLD, which precedes a keep.
    const calls = [...queue].filter((call) => isOfTicket(call) || (call.kind === "maxHold" && link.hasExtensions));
    if (calls.length > 0 && link.ready(calls, now)) {
      link.send(calls, now);
      for (const call of calls) queue.delete(call);
    }
    this.core.watch(now + POLL);
  }

  retire(now: number): void {
    const { link } = this;
    this.link = undefined;
    if (link) this.core.leaveIfIdle(link, now);
  }

  /** The link has ended, or named a leader. If no other follows at once, the next failed look-up opens one. */
  replace({ leader, unexecuted }: End, now: number): void {
    const { address, proven, follows } = this.link!;
    this.retire(now);
    if (leader && (follows || proven)) this.maybeOpen(leader, now, false);
    else if (proven && !unexecuted) this.maybeOpen(address, now);
  }
}
