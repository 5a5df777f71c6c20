/**
 * The client without I/O: a state machine.
 *
 * Events come in as method calls, each with the time. What is to be done stands in fields afterwards:
 *
 *     core.acquire(...), core.release(...)      a call begins
 *     link.received(data, now), link.lost(...)  the network says something
 *     core.advance(now)                         sends what is queued, and ends what is overdue
 *
 *     core.settled    calls that have ended: wake their callers
 *     core.changed    links to connect, to write to or to close
 *     core.next       call advance again at this time
 *
 * A call is *queued* as long as certainly no byte of it was sent. It is *sent* when a link has taken it, and *settled*
 * when its outcome is known. A `Link` is one connection. One link at a time takes calls. Others only wait for answers.
 *
 * The numbers with § are those of docs/reference/client-rules.md, which has the rules and their reasons. The Python client has the same
 * core.
 */
import * as codec from "./codec.js";
import {
  ClientClosedError,
  HandshakeError,
  IndeterminateError,
  InsufficientLeaseError,
  NotHeldError,
  type TicketingError,
  UnavailableError,
} from "./errors.js";
import { MAX_WAIT, parseAddress } from "./inputs.js";
import { Leases } from "./leases.js";
import { type CloseInfo, Link, type LinkOwner, TOMBSTONE_TTL } from "./link.js";
import { Outage } from "./outage.js";
import { Route } from "./route.js";
import { LeaderSearch } from "./search.js";
import type { Secrets } from "./secrets.js";
import { Call, FREED_NOTE, Lease, RELEASE_TIMEOUT, SECOND } from "./state.js";

/** A link that was left is read for so long at least (§2.7). */
const MIN_LINGER_TIME = 30 * SECOND;
const CONNECT_TIMEOUT = 5 * SECOND;
/** When there are other addresses to try. */
const CLUSTER_CONNECT_TIMEOUT = 2 * SECOND;
const MAX_COMPENSATIONS = 1024; // §3.3
const MAX_CANCELS = 1 << 16;
/** A link with so many gets no more calls: each may be in the way of others. */
const MAX_ABANDONED = 1024;

/** Whether a call that is queued has certainly had no effect. */
const isUnexecutedIfQueued = (call: Call): boolean => ["acquire", "maxHold", "inspect"].includes(call.kind);

/** All that a client knows. See the top of the file for how it is used. */
export class Core extends Leases implements LinkOwner {
  completed: Call[] = [];
  readonly changed: Link[] = [];
  readonly outage = new Outage();

  /** Grants that no caller got and that were not released: their leases end them. */
  dropped = 0;
  /** A link has ended since maxHold was learnt. */
  maxHoldStale = false;
  /** Nothing is sent. */
  closed = false;

  private readonly route: Route;
  private readonly search: LeaderSearch;
  private queue = new Set<Call>();
  /** Takes calls, or is being connected for them. */
  private current: Link | undefined;
  /** All that have not ended. */
  private readonly links = new Set<Link>();
  private connectAt = 0;
  /** Of the last link. */
  private generation = 0;
  /** Of the last link that took calls. */
  private channel = 0;
  /** The channels of silent or broken links that were given up (§7.7). */
  private readonly staleChannels = new Set<number>();
  /** Ended links whose keep a proxy may still deliver, and until when (§5.5). */
  private readonly broken = new Map<Link, number>();
  /** When retryTakeover may dial again. */
  private takeoverAt = 0;
  /** The server that has last answered a hello. */
  private leader = { address: "", when: 0 };
  private readonly parked = new Set<Call>();
  private readonly cancelWaits = new Map<Call, readonly string[]>();
  private lastOwner = 0;
  /** On their way. */
  private compensations = 0;
  private cancels = 0;

  constructor(
    addresses: readonly string[],
    readonly secrets: Secrets,
    readonly tls: boolean,
    private readonly makeHello: () => string,
    /** By the caller, so the server must support names. */
    private readonly named = false,
  ) {
    super();
    this.route = new Route(addresses);
    this.search = new LeaderSearch(this.route, this.links, tls);
  }

  /** The frame. Only links ask for it. */
  get hello(): string {
    return this.makeHello();
  }

  // Calls

  acquire(key: string, immediate: boolean, lease: number, deadline: number, holderLimit = 1, long = false): Call {
    this.checkOpen();
    const call = new Call("acquire", codec.encodeOwner(++this.lastOwner), key, deadline);
    call.leaseSeconds = lease;
    call.holderLimit = holderLimit;
    call.needsExtensions ||= holderLimit > 1 || long || this.named;
    call.immediate = immediate;
    this.submit(call);
    return call;
  }

  release(key: string, token: string, expiry: number, resent: boolean, now: number): Call {
    const call = new Call("release", token, key, now + RELEASE_TIMEOUT);
    call.expiry = expiry;
    call.resent = resent;
    if (token === codec.NO_TOKEN || token === codec.HELLO || token === codec.HELLO_2) {
      // It would be a probe or a hello.
      this.complete(call, new NotHeldError(`no grant has token ${codec.decodeToken(token)}`));
    } else {
      this.submit(call);
    }
    return call;
  }

  inspect(key: string, deadline: number): Call {
    this.checkOpen();
    const call = new Call("inspect", codec.encodeOwner(++this.lastOwner), key, deadline);
    this.submit(call);
    return call;
  }

  /** Return a call that is settled then, or by close. */
  pause(until: number): Call {
    const call = new Call("group", "", "", until);
    this.park(call, until);
    return call;
  }

  /** Ask for MAX_HOLD, which will be the token of the call. */
  queryMaxHold(deadline: number, dedicated = false): Call {
    const call = new Call("maxHold", codec.NO_TOKEN, "max-hold", deadline);
    call.needsExtensions = !dedicated; // an older server may close the connection at the question (§5.1)
    this.submit(call);
    return call;
  }

  /** Return a call that is settled when the abandoned acquires of these keys need the client no more. */
  waitForCancels(keys: readonly string[], deadline: number): Call {
    const group = new Call("group", "", "", deadline);
    this.cancelWaits.set(group, keys);
    return group;
  }

  private checkCancelWaits(now: number): void {
    const unsent = [...this.queue].some((call) => call.kind === "compensation");
    const undecided = new Set(
      [...this.links].flatMap((link) => (link.lingering || link.hasExtensions ? [...link.abandoned.values()] : [])),
    );
    for (const [group, keys] of this.cancelWaits) {
      if ((unsent || keys.some((key) => undecided.has(key))) && now < group.deadline) {
        this.scheduleTick(group.deadline);
      } else {
        this.cancelWaits.delete(group);
        this.complete(group);
      }
    }
  }

  private checkOpen(): void {
    if (this.closing) throw new ClientClosedError("the client is closed");
  }

  protected submit(call: Call): void {
    if (this.closed) this.checkOpen();
    this.queue.add(call);
    this.scheduleTick(call.deadline);
  }

  /** Hand out a grant, or throw why there is none (§2.8, §2.10). */
  acceptGrant(call: Call, budget: number, now: number): Lease {
    if (call.error) throw call.error;
    const lease = new Lease(call.key, call.token, call.leaseSeconds, call.leaseStart);
    lease.receivedAt = now;
    lease.holderLimit = call.holderLimit;
    lease.name = call.name;
    lease.resendsRelease = call.isJob;
    this.heldUntil = Math.max(this.heldUntil, lease.expiry);
    try {
      if (now >= call.deadline && !call.survives) {
        throw new IndeterminateError("the grant came after the deadline and is being released");
      }
      this.checkBudget(lease, budget, now, call.isJob);
    } catch (error) {
      this.releaseInBackground(lease, now);
      throw error;
    }
    this.holdings.add(lease, now);
    return lease;
  }

  checkBudget(lease: Lease, budget: number, now: number, isJob = false): void {
    const left = lease.expiry - now;
    if (left >= Math.max(budget, 1)) return;
    const why = isJob
      ? "and a job needs a quarter to start: the grant is being released; lengthen the lease or the wait"
      : `which is less than the budget of ${budget} ms: the grant is being released; ` +
        "lengthen the lease, or use hold(), which needs no budget";
    throw new InsufficientLeaseError(`${Math.max(left, 0)} ms are left of a lease of ${lease.seconds} s, ${why}`);
  }

  /** Return the note of a lease that ends now, with the last real cause (§9.4). */
  explainLoss(lease: Lease, now: number): string {
    this.noteStall(lease, now);
    const outage = this.current?.responsive ? undefined : (this.route.mismatch ?? this.route.error);
    if (lease.lossNote === FREED_NOTE || lease.maxExpiry === 0) return lease.lossNote;
    return lease.lossNote + (this.closing ? "; the client is closed" : outage ? `; ${outage.message}` : "");
  }

  override pauseRenewals(lease: Lease): (now: number) => void {
    if (lease.renewal) this.queue.delete(lease.renewal);
    return super.pauseRenewals(lease);
  }

  override forget(lease: Lease): void {
    super.forget(lease);
    if (lease.renewal) this.queue.delete(lease.renewal); // it may outlast the release (§5.3)
  }

  /** Release a grant without waiting for it. */
  releaseInBackground(lease: Lease, now: number): void {
    this.forget(lease);
    this.compensate(lease.key, lease.token, now);
  }

  /** The caller does not wait any more. A release goes on; a grant that still comes is released (§2.7). */
  abandon(call: Call, now: number): void {
    call.waiter = undefined;
    if (call.kind === "maxHold" || call.kind === "inspect") this.queue.delete(call);
    if (call.kind === "group") this.parked.delete(call);
    if (call.kind !== "acquire") return;
    const link = [...this.links].find((one) => one.acquires.has(call.id));
    if (call.completed) {
      if (!call.error) this.compensate(call.key, call.token, now);
    } else if (!link) {
      this.queue.delete(call);
    } else {
      link.abandon(call, now);
      if (link === this.current && link.abandoned.size >= MAX_ABANDONED) this.retireCurrent(now);
      this.closeIfIdle(link, now);
    }
  }

  /** End the acquires, and release what is still granted. When busy is false, or after a second, abort. */
  close(now: number): void {
    this.closing = true;
    this.scheduledLeases.clear();
    for (const call of this.queue) {
      if (!isUnexecutedIfQueued(call) && !call.renewedLease && call.keepAliveUntil > 0) continue;
      this.queue.delete(call);
      this.complete(call, new ClientClosedError("the client was closed"));
    }
    for (const call of this.parked) {
      if (call.kind !== "group") continue;
      this.parked.delete(call);
      this.complete(call);
    }
    for (const link of this.links) {
      for (const call of link.acquires.values()) {
        link.abandon(call, now);
        this.complete(call, new IndeterminateError("the client was closed"));
      }
      this.closeIfIdle(link, now);
    }
  }

  /** End everything. */
  abort(now: number): void {
    this.closing = this.closed = true;
    for (const link of this.links) this.closeLink(link, new ClientClosedError("the client was closed"), now);
    for (const call of [...this.queue, ...this.parked]) this.failUnsent(call);
    this.parked.clear();
    this.queue.clear();
  }

  /** Whether calls are under way, or grants may come that are to be released. */
  get busy(): boolean {
    for (const call of this.queue) if (this.time < call.keepAliveUntil) return true;
    for (const link of this.links) if (link.keepsAlive && this.time < link.keepAliveUntil) return true;
    return this.parked.size > 0;
  }

  complete(call: Call, error?: TicketingError, cause?: Error): void {
    call.completed = true;
    call.error = error;
    if (error && cause) error.cause = cause;
    if (call.kind === "compensation") this.compensations--;
    if (call.kind === "cancel") this.cancels--;
    if (call.renewedLease) this.handleRenewalOutcome(call, call.renewedLease);
    this.completed.push(call);
  }

  /** Release a grant that no caller gets (§3.3). */
  compensate(key: string, token: string, now: number): void {
    this.submitCompensation(new Call("compensation", token, key, now + RELEASE_TIMEOUT));
  }

  /** Go on with a job's unanswered release. After the lease, the token may be another holder's (§9.3). */
  resendRelease(lease: Lease, now: number): void {
    if (this.closing || now >= lease.expiry) return;
    const call = new Call("compensation", lease.token, lease.key, lease.expiry);
    call.expiry = lease.expiry;
    call.keepAliveUntil = 0;
    this.submitCompensation(call);
  }

  private submitCompensation(call: Call): void {
    if (this.closed || this.compensations === MAX_COMPENSATIONS) {
      this.dropped++;
      return;
    }
    this.compensations++;
    this.submit(call);
  }

  /** Withdraw a sent acquire, for as long as an unseen grant would block its key, or its caller may wait (§7.3). */
  cancel(call: Call, now: number): void {
    const deadline = Math.max(
      now + Math.max(RELEASE_TIMEOUT, call.leaseSeconds * SECOND),
      call.survives ? call.deadline : 0,
    );
    call.cancellation = this.submitCancel(call.id, call.key, deadline, now + RELEASE_TIMEOUT);
    call.cancellation.sentOn = call.sentOn;
  }

  private submitCancel(owner: string, key: string, deadline: number, keepAliveUntil: number): Call {
    const cancel = new Call("cancel", owner, key, deadline);
    cancel.needsExtensions = true;
    cancel.keepAliveUntil = keepAliveUntil;
    if (!this.closed && this.cancels < MAX_CANCELS) {
      this.cancels++;
      this.submit(cancel);
    }
    return cancel;
  }

  /** Return whether another link may still deliver a shorter extension, which would undo this one (§5.5). */
  hasRacingExtension(call: Call, own?: Link): boolean {
    return [...this.links, ...this.broken.keys()].some((link) => link !== own && link.mayShorten(call));
  }

  /** Send a keep again then, or later if it still races. If its deadline comes first, its error stands. */
  park(call: Call, until: number): void {
    call.replyDeadline = Math.min(until, call.deadline);
    this.parked.add(call);
    this.scheduleTick(call.replyDeadline);
  }

  private checkParked(now: number): void {
    for (const call of this.parked) {
      if (now >= call.deadline) {
        this.parked.delete(call);
        this.complete(call, call.error);
      } else if (now < call.replyDeadline) {
        this.scheduleTick(call.replyDeadline);
      } else if (this.hasRacingExtension(call)) {
        this.retryTakeover(call, now);
        this.park(call, now + SECOND / 20);
      } else {
        this.parked.delete(call);
        this.requeue([call], now, false);
      }
    }
  }

  // Time

  /** End what is overdue, and send what is queued. */
  advance(now: number): void {
    if (now >= this.nextTickAt) this.tick(now);
    this.time = now;
    if (this.queue.size > 0) this.flush(now);
    if (this.cancelWaits.size > 0) this.checkCancelWaits(now);
  }

  private flush(now: number): void {
    if (!this.current) this.connect(now);
    else if (this.current.open && this.current.canSend(this.queue, now)) {
      this.current.send(this.queue, now);
      this.queue.clear();
    }
  }

  /** Have advance called at this time, or earlier. */
  scheduleTick(time: number): void {
    if (time < this.nextTickAt) this.nextTickAt = time;
  }

  private tick(now: number): void {
    for (const lease of this.scheduledLeases) this.noteStall(lease, now);
    this.nextTickAt = Infinity;
    for (const call of this.queue) {
      if (call.deadline <= now) {
        this.queue.delete(call);
        this.failUnsent(call);
      } else {
        this.scheduleTick(call.deadline);
      }
    }
    for (const [link, until] of this.broken) if (until <= now) this.broken.delete(link);
    this.checkParked(now);
    this.tickLeases(now);
    for (const link of this.links) link.tick(now);
  }

  failUnsent(call: Call): void {
    const reason = this.route.error ?? (this.current?.open ? undefined : this.current?.timeoutError());
    if (isUnexecutedIfQueued(call)) {
      const { mismatch } = this.route;
      let why = reason ? `: ${reason.message}` : "";
      if (mismatch && mismatch !== reason) why += `; before that: ${mismatch.message}`;
      const kind = reason instanceof HandshakeError ? HandshakeError : UnavailableError;
      this.complete(call, new kind(`no server could be reached in time${why}`), reason);
    } else {
      // An earlier connection may have sent it, so it is never certain (§3.2).
      const why = this.closed ? "before the client was closed" : "in time";
      this.complete(call, new IndeterminateError(`no answer ${why}`), reason);
    }
  }

  /** Put releases back into the queue, or end them when their time is up. */
  requeue(calls: Call[], now: number, resent: boolean): void {
    for (const call of calls) {
      if (call.kind === "tombstone") continue;
      call.resent ||= resent;
      const stopped = call.renewedLease && !this.scheduledLeases.has(call.renewedLease); // it would undo keep (§5.4)
      if (call.deadline > now && !this.closed && !stopped) {
        this.queue.add(call);
        this.scheduleTick(call.deadline);
      } else {
        this.failUnsent(call);
      }
    }
  }

  // Links

  /** All addresses, beginning with the one that the client uses now. */
  get addresses(): string[] {
    return [...new Set([this.route.target, ...this.route.addresses])];
  }

  private connect(now: number): void {
    if (now < this.connectAt) {
      this.scheduleTick(this.connectAt);
      return;
    }
    this.route.maybeResetBackoff(now - this.connectAt);
    const { target } = this.route;
    // A scout can take over the channel of the silent link once it has found another leader.
    const isPoll = [...this.links].some((one) => one.retiredForSilence && one.address !== target);
    const link = this.search.pollForCalls() ?? this.dial(target, now, isPoll);
    link.presumedLeader ||= this.route.targetConfirmed;
    this.route.redirect(link.address);
    this.current = link;
  }

  /** Whether the lease of a ticket may still run. */
  hasLiveLease(now: number): boolean {
    return this.holdings.any(now) || [...this.queue].some((call) => call.kind === "extend" || call.expiry > now);
  }

  private dial(address: string, now: number, isPoll = false): Link {
    const limit = this.route.addresses.length === 1 ? CONNECT_TIMEOUT : CLUSTER_CONNECT_TIMEOUT;
    const link = new Link(this, address, now + limit);
    link.generation = ++this.generation;
    link.isPoll = isPoll;
    link.lastReadAt = now;
    link.failedPeer = this.route.failedPeers.get(address);
    link.channel = isPoll ? link.generation : this.nextChannel();
    this.links.add(link);
    this.changed.push(link);
    this.scheduleTick(link.deadline);
    return link;
  }

  /** The server closes the former connection of a channel, so one on which callers wait is left alone (§7.7). */
  private nextChannel(): number {
    const taken = [...this.links].some((other) => other.channel === this.channel && other.acquires.size > 0);
    if (taken) this.channel = this.generation;
    return this.channel;
  }

  expectsDelay(link: Link, now: number): boolean {
    return this.search.expectsDelay(link.address, now);
  }

  /** The link has not opened, or closed, in time. If its server may be busy, it stays as a scout (§2.13). */
  handleLinkTimeout(link: Link, now: number): void {
    const delaysExit = !link.tcpConnected && !this.busy;
    if (delaysExit || !this.search.mayWait(link, now)) {
      this.closeLink(link, link.timeoutError(), now);
      return;
    }
    link.deadline = now + CLUSTER_CONNECT_TIMEOUT;
    this.scheduleTick(link.deadline);
    if (link === this.current && !link.presumedLeader && this.search.polls.every((one) => one === link)) {
      link.isPoll = true;
      this.route.handleFailure(link.timeoutError(), link.peer);
      this.retireCurrent(now);
    }
  }

  /** Return the addresses of the other servers. */
  otherAddresses(link: Link): string[] {
    return this.route.addresses.filter((address) => address !== link.address);
  }

  /** The link has not answered a probe. Find out whether another server leads by now (§2.13). */
  suspect(link: Link, now: number): void {
    if (this.leader.address !== link.address && this.leader.when > link.lastReadAt) {
      if (this.route.redirect(this.leader.address)) this.retireCurrent(now);
      link.giveUp("the server is silent, and another one leads", now);
      return;
    }
    this.search.noteSilence(link.address, now);
    const other = this.search.nextAddress(link);
    if (other) this.dial(other, now, true);
  }

  /** A server has answered a scout's hello. The scout takes the calls, unless the client has no use for it. */
  handleLeaderFound(poll: Link, now: number): void {
    const current = this.current;
    const suspects = [...this.links].filter((link) => link.suspected && link.address !== poll.address);
    const isWanted = current ? current.isPoll || !current.open : this.queue.size > 0;
    if (suspects.length === 0 && !isWanted) {
      this.discard(poll);
      return;
    }
    this.route.redirect(poll.address);
    if (current !== poll) this.retireCurrent(now);
    for (const link of suspects) link.giveUp("the server is silent, and another one leads", now);
    for (const link of this.links) if (link !== poll && (link.isPoll || !link.open)) this.discard(link);
    this.current = poll;
    poll.reinstate();
    this.generation++;
    poll.takeChannel(this.nextChannel(), this.generation);
  }

  /** The link has answered its hello, as only a leader does. */
  helloAnswered(link: Link, now: number): void {
    this.level = link.level;
    this.leader = { address: link.address, when: now };
    this.outage.end();
    for (const other of [...this.links, ...this.broken.keys()]) {
      if (other.channel === link.channel && other.generation < link.generation) {
        other.takeoverDone = true;
        this.broken.delete(other);
      }
    }
    if (link === this.current) this.takeOverStaleChannels(now);
    for (const other of this.links) if (other.suspected && other.address !== link.address) this.suspect(other, now);
  }

  /** The link has answered a request. */
  markResponsive(link: Link): void {
    link.peer = undefined;
    if (link === this.current) this.route.markResponsive();
  }

  /** A server has said where the leader is: new calls go there. */
  handleRedirect(link: Link, leader: string, now: number): void {
    link.retiredForSilence = false;
    if (link === this.current && this.route.redirect(leader)) this.retireCurrent(now);
  }

  /** The server has not answered in time. The link gets no more calls. */
  handleSilence(link: Link, now: number): void {
    if (link === this.current) {
      this.route.handleFailure(new Error(`${link.address}: the server has not answered in time`), link.peer);
      link.retiredForSilence = link.level === 2;
      if (link.hasExtensions !== undefined) this.search.noteSilence(link.address, now);
      this.retireCurrent(now);
    }
    this.closeIfIdle(link, now);
  }

  /** The link may be of use again, or have nothing left to do. */
  handleInput(link: Link, now: number): void {
    if (link.retiredForSilence) {
      link.retiredForSilence = false;
      this.maybeReinstate(link, now);
    }
    if (link !== this.current || ((this.closing || link.abandoned.size > 0) && this.queue.size === 0)) {
      this.closeIfIdle(link, now);
    }
  }

  /** A full server has closed the link between its hellos. It may count a retired one that still works (§3.4). */
  handleServerFull(link: Link, now: number): void {
    for (const other of this.links) {
      const works = other.level === 2 && !other.retiredForSilence;
      if (!this.current && other.address === link.address && works) this.maybeReinstate(other, now);
    }
  }

  /**
   * Use a retired link again if callers keep it open, because the server may allow no other (§3.4). No later link has
   * its channel then (see dial).
   */
  private maybeReinstate(link: Link, now: number): void {
    if (link.acquires.size === 0 || link.closed || this.leader.address !== link.address) return;
    const successor = this.current;
    this.current = link;
    this.channel = link.channel;
    link.reinstate();
    this.route.redirect(link.address);
    this.route.markResponsive();
    this.outage.end();
    if (successor?.open) {
      successor.retire();
      this.closeIfIdle(successor, now);
    } else if (successor) {
      this.discard(successor);
    }
  }

  /** The link is not used any more. If it was dropped, the server will not see it close. */
  private markStale(link: Link, now: number): void {
    if (!link.retiredForSilence) return;
    link.retiredForSilence = false;
    this.staleChannels.add(link.channel);
    this.takeOverStaleChannels(now);
  }

  /** Try once a second to take over the channels for which this keep waits (§7.7). */
  private retryTakeover(keep: Call, now: number): void {
    const awaited = [...this.broken.keys()].filter((link) => link.mayShorten(keep));
    if (awaited.length === 0 || now < this.takeoverAt || [...this.links].some((link) => link.takeoverOnly)) return;
    this.takeoverAt = now + SECOND;
    // A full server would evict a silent link, and end its waits (E12.4).
    for (const link of this.links) if (link.acquires.size > 0 && link.level === 2 && !link.halfClose) link.ping();
    for (const link of awaited) this.staleChannels.add(link.channel);
    this.takeOverStaleChannels(now);
  }

  /** Make the server close the links that were given up: they count against max_connections (§7.7). */
  private takeOverStaleChannels(now: number): void {
    const { current } = this;
    if (current?.hasExtensions === undefined || this.closing) return;
    for (const other of this.links)
      if (other === current || other.acquires.size > 0) this.staleChannels.delete(other.channel);
    for (const channel of this.staleChannels) {
      Object.assign(this.dial(current.address, now, true), { channel, isPoll: false, takeoverOnly: true });
    }
    this.staleChannels.clear();
  }

  /** The link that takes calls takes no more. Another one is connected when there are calls. */
  private retireCurrent(now: number): void {
    if (this.current?.responsive && this.current.hasExtensions && now < this.heldUntil && !this.closing) {
      // Only to reconnect: operators see that the holder lives (§7.6).
      this.submitCancel(codec.encodeOwner(0), "hello\r", this.heldUntil, 0);
    }
    if (this.current && this.current.hasExtensions === undefined) this.outage.handleFailure(this.route.error, now);
    this.current?.retire();
    this.current = undefined;
    this.connectAt = now + this.route.backoff();
  }

  /** Leave a link that owes no caller an answer. It is read on if a grant may be on its way. */
  private closeIfIdle(link: Link, now: number): void {
    if (link.busy || link.isPoll || link.takeoverOnly || link.closed || !link.open) return;
    if (link === this.current && link.hasExtensions && this.queue.size > 0) return; // it sends the cancellations itself
    if (link === this.current) this.retireCurrent(now);
    this.markStale(link, now);
    if (link.abandoned.size === 0) {
      if (link.repeatables.size === 0) this.discard(link); // otherwise it has stray extensions
      return;
    }
    link.lingering = link.halfClose = true; // closing our side makes the server drop what is still in its queue
    link.deadline = Math.max(now + MIN_LINGER_TIME, link.abandonedWaitEnd);
    // A wait may have hours left. With extensions, its cancel releases a late grant.
    link.keepAliveUntil = now + (link.hasExtensions ? RELEASE_TIMEOUT : MAX_WAIT);
    this.scheduleTick(link.deadline);
    this.changed.push(link);
  }

  private discard(link: Link): void {
    link.closed = true;
    this.links.delete(link);
    this.changed.push(link);
  }

  /** A link is over. Settle its calls, or queue them again if they were certainly not executed (§2.5). */
  closeLink(link: Link, error: Error, now: number, how: CloseInfo = {}): void {
    if (link.closed) return;
    if (!link.lingering) this.maxHoldStale = true; // the server may have been restarted with another MAX_HOLD
    this.discard(link);
    const mayDeliver = link.level === 2 && !how.unexecuted && !link.takeoverDone;
    // Longer keeps wait for a takeover (§5.5).
    if (mayDeliver && link.hasUnansweredKeep) this.broken.set(link, now + TOMBSTONE_TTL);
    this.markStale(link, now);
    if (link.dnsFailure && !link.responsive) {
      // A refusal may be that of a stranger, and must end no wait (§4.2).
      error = new Error(`${link.address}: ${link.dnsFailure}; at the previous address: ${error.message}`);
    }
    if (link === this.current) {
      if (link.responsive) this.search.noteLoss(link.address, now);
      if (how.leader === link.address) {
        link.peer = undefined;
        this.route.handleBalancer();
      }
      if ((how.leader && this.route.redirect(how.leader)) || (link.responsive && !how.unexecuted)) {
        this.route.error = error; // another connection is tried at once
      } else {
        this.route.handleFailure(error, link.peer, how.electing);
      }
      this.retireCurrent(now);
    } else if (link.isPoll && how.leader && !link.presumedLeader) {
      this.followPollRedirect(how.leader, now);
    }
    if (how.unexecuted && !this.closing) {
      for (const call of link.acquires.values()) {
        call.isRetry ||= link.level === 2 || call.survives;
        this.scheduleTick(call.deadline);
      }
      // In front: they came first. An acquire must not pass the cancel or release of an earlier grant of its key.
      const later = this.queue;
      this.queue = new Set();
      for (const calls of link.repeatables.values()) this.requeue(calls, now, false);
      for (const call of [...link.acquires.values(), ...later]) this.queue.add(call);
    } else {
      for (const call of link.acquires.values()) {
        if (link.hasExtensions !== false) this.cancel(call, now);
        this.complete(call, new IndeterminateError(`the connection closed without an answer: ${error.message}`), error);
      }
      for (const calls of link.repeatables.values()) this.requeue(calls, now, !how.unexecuted);
    }
    if (!this.current && this.route.allRefused()) this.failQueued(error);
  }

  /** Follow the redirect of a scout, with the link to that address or another scout. */
  private followPollRedirect(leader: string, now: number): void {
    if (!parseAddress(leader)) return;
    const known = [...this.links].find((link) => link.address === leader);
    (known ?? this.dial(leader, now, true)).presumedLeader = true;
  }

  /** Every server refuses this client: waiting would change nothing (§4). */
  private failQueued(error: Error): void {
    for (const call of this.queue) {
      if (isUnexecutedIfQueued(call)) this.complete(call, new HandshakeError(error.message), error);
      else this.failUnsent(call);
    }
    this.queue.clear();
  }
}
