/**
 * Decides which servers to poll for a lost leader's successor, and for how long (client-rules.md §2.13, §4.3).
 *
 * A *poll* is a session (a connection) that sends only the first of the handshake's two hellos, which only a leader
 * answers. The second hello would displace the client's older connection, so only the poll that finds the leader sends
 * it. That poll then takes calls.
 *
 * All clients of a lost leader reconnect at once, and each costs a node a TLS handshake. In this reconnect storm, a
 * busy node looks like a frozen one. Redialling a busy node adds to its load; waiting for a frozen one loses time. So
 * the client leaves a slow session open as a poll, and tries one more address.
 */

import type { Route } from "./route.js";
import type { Session } from "./session.js";
import { HANDSHAKE_TIMEOUT, SECOND } from "./state.js";

/** Counted from the loss of a server. */
const STORM_DURATION = 30 * SECOND;
/** Two, so that one frozen address does not delay the search. */
const MAX_POLLS = 2;

/** Advises the connector (connector.ts) from its route and sessions, and changes neither. */
export class LeaderSearch {
  private lostAddress = "";
  private stormUntil = -Infinity;
  /** Addresses are polled round robin, so that slow ones starve no other. */
  private cursor = 0;

  constructor(
    private readonly route: Route,
    private readonly sessions: ReadonlySet<Session>,
    private readonly tls: boolean,
  ) {}

  /** Note that a server was lost, which starts a reconnect storm. */
  noteServerLoss(address: string, now: number): void {
    this.lostAddress = address;
    this.stormUntil = now + STORM_DURATION;
  }

  /** Count silence as a loss, unless the server is probably busy with the storm. */
  noteSilence(address: string, now: number): void {
    if (!this.expectsDelay(address, now)) this.noteServerLoss(address, now);
  }

  /** Whether a slow server is more likely busy with handshakes than gone. */
  expectsDelay(address: string, now: number): boolean {
    return this.tls && now < this.stormUntil && address !== this.lostAddress;
  }

  /** Whether a session stays open although its handshake is overdue. */
  mayWait(session: Session, now: number): boolean {
    // A lingering session is half-closed.
    if (session.lingering || now >= session.silence.lastReadAt + HANDSHAKE_TIMEOUT) return false;
    return this.isOneNode(session) && this.expectsDelay(session.address, now);
  }

  /** Whether the address names one node. A sole configured address may be a load balancer. */
  private isOneNode(session: Session): boolean {
    return session.presumedLeader || this.route.addresses.length > 1;
  }

  get polls(): Session[] {
    return [...this.sessions].filter((session) => session.isPoll);
  }

  /** Return the poll to wait for, or undefined if another one may be dialled. */
  private awaitedPoll(): Session | undefined {
    const { polls } = this;
    return polls.find((one) => one.presumedLeader) ?? (polls.length >= MAX_POLLS ? polls[0] : undefined);
  }

  /** Return the address to poll while callers wait on a silent session, or undefined to wait for the open polls. */
  nextAddress(silent: Session): string | undefined {
    if (this.awaitedPoll()) return undefined;
    const { addresses } = this.route;
    const asked = [...this.sessions].filter((session) => !session.negotiated && this.isOneNode(session));
    for (let tried = 0; tried < addresses.length; tried++) {
      const address = addresses[this.cursor++ % addresses.length];
      if (address !== silent.address && !asked.some((session) => session.address === address)) return address;
    }
    return undefined;
  }

  /** Return the poll that queued calls should wait for, or undefined if they need a new session. */
  pollForCalls(): Session | undefined {
    const { target, targetIsPresumedLeader } = this.route;
    let poll = this.polls.find((one) => one.address === target);
    // Wait for another address's poll only if the target is neither the presumed leader nor the lost server.
    if (!targetIsPresumedLeader && target !== this.lostAddress) poll ??= this.awaitedPoll();
    return poll && this.isOneNode(poll) ? poll : undefined;
  }
}
