/**
 * Which servers to ask for a lost leader's successor, and for how long (§2.13).
 *
 * All clients of a lost leader search at once, and each question costs a node a TLS handshake. A client cannot tell a
 * node that is busy with those from a frozen one. If it hangs up on a busy node, it adds to the load; if it waits for a
 * frozen one, it loses time. So it leaves the slow link open as a *scout*, and asks one more address.
 *
 * A scout sends only the first hello, which takes over no channel. The scout that finds the leader becomes the link
 * that takes calls, and only then sends the second hello.
 */
import type { Link } from "./link.js";
import type { Route } from "./route.js";
import { HANDSHAKE_TIMEOUT, SECOND } from "./state.js";

/** After the loss of a server, the others may be busy with handshakes for so long. */
const STORM_DURATION = 30 * SECOND;
/** With two, one frozen address delays no search. */
const MAX_POLLS = 2;

/** Decides from the core's route and links. It changes neither. */
export class LeaderSearch {
  /** The address of the last server that was lost. */
  private lostAddress = "";
  private stormUntil = -Infinity;
  /** Counts through the addresses, which are asked strictly in turn so that slow ones starve no other. */
  private cursor = 0;

  constructor(
    private readonly route: Route,
    private readonly links: ReadonlySet<Link>,
    private readonly tls: boolean,
  ) {}

  /** A server that had answered has closed the connection. */
  noteLoss(address: string, now: number): void {
    this.lostAddress = address;
    this.stormUntil = now + STORM_DURATION;
  }

  /** Silence is a loss too, unless that server is busy with the clients of another. */
  noteSilence(address: string, now: number): void {
    if (!this.expectsDelay(address, now)) this.noteLoss(address, now);
  }

  /** Whether a slow server is more likely busy with handshakes than gone. */
  expectsDelay(address: string, now: number): boolean {
    return this.tls && now < this.stormUntil && address !== this.lostAddress;
  }

  /** Whether a link stays open although its handshake is overdue. */
  mayWait(link: Link, now: number): boolean {
    if (link.lingering || now >= link.lastReadAt + HANDSHAKE_TIMEOUT) return false;
    return this.isOneNode(link) && this.expectsDelay(link.address, now);
  }

  /** The only configured address may reach another node with each connection. */
  private isOneNode(link: Link): boolean {
    return link.presumedLeader || this.route.addresses.length > 1;
  }

  get polls(): Link[] {
    return [...this.links].filter((link) => link.isPoll);
  }

  /** Return the scout to wait for instead of dialling another, unless there is room. */
  private awaitedPoll(): Link | undefined {
    const { polls } = this;
    return polls.find((one) => one.presumedLeader) ?? (polls.length >= MAX_POLLS ? polls[0] : undefined);
  }

  /** Return the address to ask while callers wait on a silent link, unless it is time to wait. */
  nextAddress(silent: Link): string | undefined {
    if (this.awaitedPoll()) return undefined;
    const { addresses } = this.route;
    const asked = [...this.links].filter((link) => link.hasExtensions === undefined && this.isOneNode(link));
    for (let tried = 0; tried < addresses.length; tried++) {
      const address = addresses[this.cursor++ % addresses.length];
      if (address !== silent.address && !asked.some((link) => link.address === address)) return address;
    }
    return undefined;
  }

  /** Return the scout that queued calls should wait for, unless they need a new link. */
  pollForCalls(): Link | undefined {
    const { target, targetConfirmed } = this.route;
    let poll = this.polls.find((one) => one.address === target);
    if (!targetConfirmed && target !== this.lostAddress) poll ??= this.awaitedPoll();
    return poll && this.isOneNode(poll) ? poll : undefined;
  }
}
