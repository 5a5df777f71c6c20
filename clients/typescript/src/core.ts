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
import { type End, Link, type LinkOwner, STRAY_LIMIT } from "./link.js";
import { Outage } from "./outage.js";
import { Route } from "./route.js";
import { Search } from "./search.js";
import type { Secrets } from "./secrets.js";
import { Call, FREED, Lease, RELEASE_LIMIT, SECOND } from "./state.js";

/** A link that was left is read for so long at least (§2.7). */
const LINGER_LIMIT = 30 * SECOND;
const CONNECT_LIMIT = 5 * SECOND;
/** When there are other addresses to try. */
const CONNECT_LIMIT_MANY = 2 * SECOND;
const MAX_COMPENSATIONS = 1024; // §3.3
const MAX_CANCELS = 1 << 16;
/** A link with so many gets no more calls: each may be in the way of others. */
const MAX_ABANDONED = 1024;

/** Whether a call that is queued has certainly had no effect. */
const withoutEffect = (call: Call): boolean => ["acquire", "maxHold", "inspect"].includes(call.kind);

/** All that a client knows. See the top of the file for how it is used. */
export class Core extends Leases implements LinkOwner {
  settled: Call[] = [];
  readonly changed: Link[] = [];
  readonly outage = new Outage();

  /** Grants that no caller got and that were not released: their leases end them. */
  dropped = 0;
  /** A link has ended since maxHold was learnt. */
  holdStale = false;
  /** Nothing is sent. */
  closed = false;

  private readonly route: Route;
  private readonly search: Search;
  private queue = new Set<Call>();
  /** Takes calls, or is being connected for them. */
  private link: Link | undefined;
  /** All that have not ended. */
  private readonly links = new Set<Link>();
  private connectAt = 0;
  /** Of the last link. */
  private generation = 0;
  /** Of the last link that took calls. */
  private channel = 0;
  /** The channels of silent or broken links that were given up (§7.7). */
  private readonly unfenced = new Set<number>();
  /** Ended links whose keep a proxy may still deliver, and until when (§5.5). */
  private readonly broken = new Map<Link, number>();
  /** When retryTakeover may dial again. */
  private takeoverAt = 0;
  /** The server that has last answered a hello. */
  private leader = { address: "", when: 0 };
  private readonly parked = new Set<Call>();
  private readonly withdrawals = new Map<Call, readonly string[]>();
  private owner = 0;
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
    this.search = new Search(this.route, this.links, tls);
  }

  /** The frame. Only links ask for it. */
  get hello(): string {
    return this.makeHello();
  }

  // Calls

  acquire(key: string, immediate: boolean, lease: number, deadline: number, holders = 1, long = false): Call {
    this.checkOpen();
    const call = new Call("acquire", codec.encodeOwner(++this.owner), key, deadline);
    call.lease = lease;
    call.holders = holders;
    call.needsExtensions ||= holders > 1 || long || this.named;
    call.immediate = immediate;
    this.submit(call);
    return call;
  }

  release(key: string, token: string, ends: number, resent: boolean, now: number): Call {
    const call = new Call("release", token, key, now + RELEASE_LIMIT);
    call.ends = ends;
    call.resent = resent;
    if (token === codec.NO_TOKEN || token === codec.HELLO || token === codec.HELLO_2) {
      // It would be a probe or a hello.
      this.settle(call, new NotHeldError(`no grant has token ${codec.decodeToken(token)}`));
    } else {
      this.submit(call);
    }
    return call;
  }

  inspect(key: string, deadline: number): Call {
    this.checkOpen();
    const call = new Call("inspect", codec.encodeOwner(++this.owner), key, deadline);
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
  askMaxHold(deadline: number, alone = false): Call {
    const call = new Call("maxHold", codec.NO_TOKEN, "max-hold", deadline);
    call.needsExtensions = !alone; // an older server may close the connection at the question (§5.1)
    this.submit(call);
    return call;
  }

  /** Return a call that is settled when the abandoned acquires of these keys need the client no more. */
  withdrawn(keys: readonly string[], deadline: number): Call {
    const group = new Call("group", "", "", deadline);
    this.withdrawals.set(group, keys);
    return group;
  }

  private checkWithdrawals(now: number): void {
    const unsent = [...this.queue].some((call) => call.kind === "compensation");
    const undecided = new Set(
      [...this.links].flatMap((link) => (link.left || link.hasExtensions ? [...link.abandoned.values()] : [])),
    );
    for (const [group, keys] of this.withdrawals) {
      if ((unsent || keys.some((key) => undecided.has(key))) && now < group.deadline) {
        this.watch(group.deadline);
      } else {
        this.withdrawals.delete(group);
        this.settle(group);
      }
    }
  }

  private checkOpen(): void {
    if (this.closing) throw new ClientClosedError("the client is closed");
  }

  protected submit(call: Call): void {
    if (this.closed) this.checkOpen();
    this.queue.add(call);
    this.watch(call.deadline);
  }

  /** Hand out a grant, or throw why there is none (§2.8, §2.10). */
  collect(call: Call, budget: number, now: number): Lease {
    if (call.error) throw call.error;
    const lease = new Lease(call.key, call.token, call.lease, call.since);
    lease.received = now;
    lease.holders = call.holders;
    lease.name = call.name;
    lease.resends = call.job;
    this.heldUntil = Math.max(this.heldUntil, lease.ends);
    try {
      if (now >= call.deadline && !call.survives) {
        throw new IndeterminateError("the grant came after the deadline and is being released");
      }
      this.checkBudget(lease, budget, now, call.job);
    } catch (error) {
      this.giveBack(lease, now);
      throw error;
    }
    this.holdings.add(lease, now);
    return lease;
  }

  checkBudget(lease: Lease, budget: number, now: number, job = false): void {
    const left = lease.ends - now;
    if (left >= Math.max(budget, 1)) return;
    const why = job
      ? "and a job needs a quarter to start: the grant is being released; lengthen the lease or the wait"
      : `which is less than the budget of ${budget} ms: the grant is being released; ` +
        "lengthen the lease, or use hold(), which needs no budget";
    throw new InsufficientLeaseError(`${Math.max(left, 0)} ms are left of a lease of ${lease.seconds} s, ${why}`);
  }

  /** Return the note of a lease that ends now, with the last real cause (§9.4). */
  explain(lease: Lease, now: number): string {
    this.noteStall(lease, now);
    const outage = this.link?.proven ? undefined : (this.route.refusal ?? this.route.error);
    if (lease.note === FREED || lease.limit === 0) return lease.note;
    return lease.note + (this.closing ? "; the client is closed" : outage ? `; ${outage.message}` : "");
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
  giveBack(lease: Lease, now: number): void {
    this.forget(lease);
    this.compensate(lease.key, lease.token, now);
  }

  /** The caller does not wait any more. A release goes on; a grant that still comes is released (§2.7). */
  leave(call: Call, now: number): void {
    call.waiter = undefined;
    if (call.kind === "maxHold" || call.kind === "inspect") this.queue.delete(call);
    if (call.kind === "group") this.parked.delete(call);
    if (call.kind !== "acquire") return;
    const link = [...this.links].find((one) => one.acquires.has(call.id));
    if (call.settled) {
      if (!call.error) this.compensate(call.key, call.token, now);
    } else if (!link) {
      this.queue.delete(call);
    } else {
      link.abandon(call, now);
      if (link === this.link && link.abandoned.size >= MAX_ABANDONED) this.vacate(now);
      this.leaveIfIdle(link, now);
    }
  }

  /** End the acquires, and release what is still granted. When busy is false, or after a second, abort. */
  close(now: number): void {
    this.closing = true;
    this.leases.clear();
    for (const call of this.queue) {
      if (!withoutEffect(call) && !call.extends && call.urgentUntil > 0) continue;
      this.queue.delete(call);
      this.settle(call, new ClientClosedError("the client was closed"));
    }
    for (const call of this.parked) {
      if (call.kind !== "group") continue;
      this.parked.delete(call);
      this.settle(call);
    }
    for (const link of this.links) {
      for (const call of link.acquires.values()) {
        link.abandon(call, now);
        this.settle(call, new IndeterminateError("the client was closed"));
      }
      this.leaveIfIdle(link, now);
    }
  }

  /** End everything. */
  abort(now: number): void {
    this.closing = this.closed = true;
    for (const link of this.links) this.end(link, new ClientClosedError("the client was closed"), now);
    for (const call of [...this.queue, ...this.parked]) this.settleUnsent(call);
    this.parked.clear();
    this.queue.clear();
  }

  /** Whether calls are under way, or grants may come that are to be released. */
  get busy(): boolean {
    for (const call of this.queue) if (this.time < call.urgentUntil) return true;
    for (const link of this.links) if (link.urgent && this.time < link.urgentUntil) return true;
    return this.parked.size > 0;
  }

  settle(call: Call, error?: TicketingError, cause?: Error): void {
    call.settled = true;
    call.error = error;
    if (error && cause) error.cause = cause;
    if (call.kind === "compensation") this.compensations--;
    if (call.kind === "cancel") this.cancels--;
    if (call.extends) this.extended(call, call.extends);
    this.settled.push(call);
  }

  /** Release a grant that no caller gets (§3.3). */
  compensate(key: string, token: string, now: number): void {
    this.submitCompensation(new Call("compensation", token, key, now + RELEASE_LIMIT));
  }

  /** Go on with a job's unanswered release. After the lease, the token may be another holder's (§9.3). */
  resendRelease(lease: Lease, now: number): void {
    if (this.closing || now >= lease.ends) return;
    const call = new Call("compensation", lease.token, lease.key, lease.ends);
    call.ends = lease.ends;
    call.urgentUntil = 0;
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
    const deadline = Math.max(now + Math.max(RELEASE_LIMIT, call.lease * SECOND), call.survives ? call.deadline : 0);
    call.cancellation = this.submitCancel(call.id, call.key, deadline, now + RELEASE_LIMIT);
    call.cancellation.path = call.path;
  }

  private submitCancel(owner: string, key: string, deadline: number, urgentUntil: number): Call {
    const cancel = new Call("cancel", owner, key, deadline);
    cancel.needsExtensions = true;
    cancel.urgentUntil = urgentUntil;
    if (!this.closed && this.cancels < MAX_CANCELS) {
      this.cancels++;
      this.submit(cancel);
    }
    return cancel;
  }

  /** Return whether another link may still deliver a shorter extension, which would undo this one (§5.5). */
  races(call: Call, own?: Link): boolean {
    return [...this.links, ...this.broken.keys()].some((link) => link !== own && link.mayShorten(call));
  }

  /** Send a keep again then, or later if it still races. If its deadline comes first, its error stands. */
  park(call: Call, until: number): void {
    call.overdue = Math.min(until, call.deadline);
    this.parked.add(call);
    this.watch(call.overdue);
  }

  private checkParked(now: number): void {
    for (const call of this.parked) {
      if (now >= call.deadline) {
        this.parked.delete(call);
        this.settle(call, call.error);
      } else if (now < call.overdue) {
        this.watch(call.overdue);
      } else if (this.races(call)) {
        this.retryTakeover(call, now);
        this.park(call, now + SECOND / 20);
      } else {
        this.parked.delete(call);
        this.again([call], now, false);
      }
    }
  }

  // Time

  /** End what is overdue, and send what is queued. */
  advance(now: number): void {
    if (now >= this.next) this.tick(now);
    this.time = now;
    if (this.queue.size > 0) this.flush(now);
    if (this.withdrawals.size > 0) this.checkWithdrawals(now);
  }

  private flush(now: number): void {
    if (!this.link) this.connect(now);
    else if (this.link.open && this.link.ready(this.queue, now)) {
      this.link.send(this.queue, now);
      this.queue.clear();
    }
  }

  /** Have advance called at this time, or earlier. */
  watch(time: number): void {
    if (time < this.next) this.next = time;
  }

  private tick(now: number): void {
    for (const lease of this.leases) this.noteStall(lease, now);
    this.next = Infinity;
    for (const call of this.queue) {
      if (call.deadline <= now) {
        this.queue.delete(call);
        this.settleUnsent(call);
      } else {
        this.watch(call.deadline);
      }
    }
    for (const [link, until] of this.broken) if (until <= now) this.broken.delete(link);
    this.checkParked(now);
    this.tickLeases(now);
    for (const link of this.links) link.tick(now);
  }

  settleUnsent(call: Call): void {
    const reason = this.route.error ?? (this.link?.open ? undefined : this.link?.timeout());
    if (withoutEffect(call)) {
      const { refusal } = this.route;
      let why = reason ? `: ${reason.message}` : "";
      if (refusal && refusal !== reason) why += `; before that: ${refusal.message}`;
      const kind = reason instanceof HandshakeError ? HandshakeError : UnavailableError;
      this.settle(call, new kind(`no server could be reached in time${why}`), reason);
    } else {
      // An earlier connection may have sent it, so it is never certain (§3.2).
      const why = this.closed ? "before the client was closed" : "in time";
      this.settle(call, new IndeterminateError(`no answer ${why}`), reason);
    }
  }

  /** Put releases back into the queue, or end them when their time is up. */
  again(calls: Call[], now: number, resent: boolean): void {
    for (const call of calls) {
      if (call.kind === "stray") continue;
      call.resent ||= resent;
      const stopped = call.extends && !this.leases.has(call.extends); // it would undo keep (§5.4)
      if (call.deadline > now && !this.closed && !stopped) {
        this.queue.add(call);
        this.watch(call.deadline);
      } else {
        this.settleUnsent(call);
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
      this.watch(this.connectAt);
      return;
    }
    this.route.rested(now - this.connectAt);
    const { target } = this.route;
    // A scout can take over the channel of the silent link once it has found another leader.
    const scouts = [...this.links].some((one) => one.silenced && one.address !== target);
    const link = this.search.scoutForCalls() ?? this.dial(target, now, scouts);
    link.leads ||= this.route.vouched;
    this.route.steer(link.address);
    this.link = link;
  }

  /** Whether the lease of a ticket may still run. */
  holds(now: number): boolean {
    return this.holdings.any(now) || [...this.queue].some((call) => call.kind === "extend" || call.ends > now);
  }

  private dial(address: string, now: number, scouts = false): Link {
    const limit = this.route.addresses.length === 1 ? CONNECT_LIMIT : CONNECT_LIMIT_MANY;
    const link = new Link(this, address, now + limit);
    link.generation = ++this.generation;
    link.scouts = scouts;
    link.heard = now;
    link.failedPeer = this.route.failedPeers.get(address);
    link.channel = scouts ? link.generation : this.nextChannel();
    this.links.add(link);
    this.changed.push(link);
    this.watch(link.deadline);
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
  overdue(link: Link, now: number): void {
    const delaysExit = !link.accepted && !this.busy;
    if (delaysExit || !this.search.mayWait(link, now)) {
      this.end(link, link.timeout(), now);
      return;
    }
    link.deadline = now + CONNECT_LIMIT_MANY;
    this.watch(link.deadline);
    if (link === this.link && !link.leads && this.search.scouts.every((one) => one === link)) {
      link.scouts = true;
      this.route.missed(link.timeout(), link.peer);
      this.vacate(now);
    }
  }

  /** Return the addresses of the other servers. */
  others(link: Link): string[] {
    return this.route.addresses.filter((address) => address !== link.address);
  }

  /** The link has not answered a probe. Find out whether another server leads by now (§2.13). */
  suspect(link: Link, now: number): void {
    if (this.leader.address !== link.address && this.leader.when > link.heard) {
      if (this.route.steer(this.leader.address)) this.vacate(now);
      link.giveUp("the server is silent, and another one leads", now);
      return;
    }
    this.search.noteSilence(link.address, now);
    const other = this.search.nextAddress(link);
    if (other) this.dial(other, now, true);
  }

  /** A server has answered a scout's hello. The scout takes the calls, unless the client has no use for it. */
  foundLeader(scout: Link, now: number): void {
    const current = this.link;
    const suspects = [...this.links].filter((link) => link.suspected && link.address !== scout.address);
    const isWanted = current ? current.scouts || !current.open : this.queue.size > 0;
    if (suspects.length === 0 && !isWanted) {
      this.discard(scout);
      return;
    }
    this.route.steer(scout.address);
    if (current !== scout) this.vacate(now);
    for (const link of suspects) link.giveUp("the server is silent, and another one leads", now);
    for (const link of this.links) if (link !== scout && (link.scouts || !link.open)) this.discard(link);
    this.link = scout;
    scout.reinstate();
    this.generation++;
    scout.takeChannel(this.nextChannel(), this.generation);
  }

  /** The link has answered its hello, as only a leader does. */
  welcomed(link: Link, now: number): void {
    this.level = link.level;
    this.leader = { address: link.address, when: now };
    this.outage.end();
    for (const other of [...this.links, ...this.broken.keys()]) {
      if (other.channel === link.channel && other.generation < link.generation) {
        other.fenced = true;
        this.broken.delete(other);
      }
    }
    if (link === this.link) this.fence(now);
    for (const other of this.links) if (other.suspected && other.address !== link.address) this.suspect(other, now);
  }

  /** The link has answered a request. */
  proved(link: Link): void {
    link.peer = undefined;
    if (link === this.link) this.route.proved();
  }

  /** A server has said where the leader is: new calls go there. */
  steer(link: Link, leader: string, now: number): void {
    link.silenced = false;
    if (link === this.link && this.route.steer(leader)) this.vacate(now);
  }

  /** The server has not answered in time. The link gets no more calls. */
  silent(link: Link, now: number): void {
    if (link === this.link) {
      this.route.missed(new Error(`${link.address}: the server has not answered in time`), link.peer);
      link.silenced = link.level === 2;
      if (link.hasExtensions !== undefined) this.search.noteSilence(link.address, now);
      this.vacate(now);
    }
    this.leaveIfIdle(link, now);
  }

  /** The link may be of use again, or have nothing left to do. */
  answered(link: Link, now: number): void {
    if (link.silenced) {
      link.silenced = false;
      this.maybeReinstate(link, now);
    }
    if (link !== this.link || ((this.closing || link.abandoned.size > 0) && this.queue.size === 0)) {
      this.leaveIfIdle(link, now);
    }
  }

  /** A full server has closed the link between its hellos. It may count a retired one that still works (§3.4). */
  refused(link: Link, now: number): void {
    for (const other of this.links) {
      const works = other.level === 2 && !other.silenced;
      if (!this.link && other.address === link.address && works) this.maybeReinstate(other, now);
    }
  }

  /**
   * Use a retired link again if callers keep it open, because the server may allow no other (§3.4). No later link has
   * its channel then (see dial).
   */
  private maybeReinstate(link: Link, now: number): void {
    if (link.acquires.size === 0 || link.ended || this.leader.address !== link.address) return;
    const successor = this.link;
    this.link = link;
    this.channel = link.channel;
    link.reinstate();
    this.route.steer(link.address);
    this.route.proved();
    this.outage.end();
    if (successor?.open) {
      successor.retire();
      this.leaveIfIdle(successor, now);
    } else if (successor) {
      this.discard(successor);
    }
  }

  /** The link is not used any more. If it was dropped, the server will not see it close. */
  private giveUpChannel(link: Link, now: number): void {
    if (!link.silenced) return;
    link.silenced = false;
    this.unfenced.add(link.channel);
    this.fence(now);
  }

  /** Try once a second to take over the channels for which this keep waits (§7.7). */
  private retryTakeover(keep: Call, now: number): void {
    const awaited = [...this.broken.keys()].filter((link) => link.mayShorten(keep));
    if (awaited.length === 0 || now < this.takeoverAt || [...this.links].some((link) => link.fences)) return;
    this.takeoverAt = now + SECOND;
    // A full server would evict a silent link, and end its waits (E12.4).
    for (const link of this.links) if (link.acquires.size > 0 && link.level === 2 && !link.shut) link.ping();
    for (const link of awaited) this.unfenced.add(link.channel);
    this.fence(now);
  }

  /** Make the server close the links that were given up: they count against max_connections (§7.7). */
  private fence(now: number): void {
    const { link } = this;
    if (link?.hasExtensions === undefined || this.closing) return;
    for (const other of this.links) if (other === link || other.acquires.size > 0) this.unfenced.delete(other.channel);
    for (const channel of this.unfenced) {
      Object.assign(this.dial(link.address, now, true), { channel, scouts: false, fences: true });
    }
    this.unfenced.clear();
  }

  /** The link that takes calls takes no more. Another one is connected when there are calls. */
  private vacate(now: number): void {
    if (this.link?.proven && this.link.hasExtensions && now < this.heldUntil && !this.closing) {
      // Only to reconnect: operators see that the holder lives (§7.6).
      this.submitCancel(codec.encodeOwner(0), "hello\r", this.heldUntil, 0);
    }
    if (this.link && this.link.hasExtensions === undefined) this.outage.handleFailure(this.route.error, now);
    this.link?.retire();
    this.link = undefined;
    this.connectAt = now + this.route.pause();
  }

  /** Leave a link that owes no caller an answer. It is read on if a grant may be on its way. */
  private leaveIfIdle(link: Link, now: number): void {
    if (link.busy || link.scouts || link.fences || link.ended || !link.open) return;
    if (link === this.link && link.hasExtensions && this.queue.size > 0) return; // it sends the cancellations itself
    if (link === this.link) this.vacate(now);
    this.giveUpChannel(link, now);
    if (link.abandoned.size === 0) {
      if (link.releases.size === 0) this.discard(link); // otherwise it has stray extensions
      return;
    }
    link.left = link.shut = true; // closing our side makes the server drop what is still in its queue
    link.deadline = Math.max(now + LINGER_LIMIT, link.waitsUntil);
    // A wait may have hours left. With extensions, its cancel releases a late grant.
    link.urgentUntil = now + (link.hasExtensions ? RELEASE_LIMIT : MAX_WAIT);
    this.watch(link.deadline);
    this.changed.push(link);
  }

  private discard(link: Link): void {
    link.ended = true;
    this.links.delete(link);
    this.changed.push(link);
  }

  /** A link is over. Settle its calls, or queue them again if they were certainly not executed (§2.5). */
  end(link: Link, error: Error, now: number, how: End = {}): void {
    if (link.ended) return;
    if (!link.left) this.holdStale = true; // the server may have been restarted with another MAX_HOLD
    this.discard(link);
    const mayDeliver = link.level === 2 && !how.unexecuted && !link.fenced;
    // Longer keeps wait for a takeover (§5.5).
    if (mayDeliver && link.hasUnansweredKeep) this.broken.set(link, now + STRAY_LIMIT);
    this.giveUpChannel(link, now);
    if (link.dnsFailure && !link.proven) {
      // A refusal may be that of a stranger, and must end no wait (§4.2).
      error = new Error(`${link.address}: ${link.dnsFailure}; at the previous address: ${error.message}`);
    }
    if (link === this.link) {
      if (link.proven) this.search.noteLoss(link.address, now);
      if (how.leader === link.address) {
        link.peer = undefined;
        this.route.handleBalancer();
      }
      if ((how.leader && this.route.steer(how.leader)) || (link.proven && !how.unexecuted)) {
        this.route.error = error; // another connection is tried at once
      } else {
        this.route.missed(error, link.peer, how.electing);
      }
      this.vacate(now);
    } else if (link.scouts && how.leader && !link.leads) {
      this.follow(how.leader, now);
    }
    if (how.unexecuted && !this.closing) {
      for (const call of link.acquires.values()) {
        call.repeated ||= link.level === 2 || call.survives;
        this.watch(call.deadline);
      }
      // In front: they came first. An acquire must not pass the cancel or release of an earlier grant of its key.
      const later = this.queue;
      this.queue = new Set();
      for (const calls of link.releases.values()) this.again(calls, now, false);
      for (const call of [...link.acquires.values(), ...later]) this.queue.add(call);
    } else {
      for (const call of link.acquires.values()) {
        if (link.hasExtensions !== false) this.cancel(call, now);
        this.settle(call, new IndeterminateError(`the connection closed without an answer: ${error.message}`), error);
      }
      for (const calls of link.releases.values()) this.again(calls, now, !how.unexecuted);
    }
    if (!this.link && this.route.refused()) this.refuse(error);
  }

  /** Follow the redirect of a scout, with the link to that address or another scout. */
  private follow(leader: string, now: number): void {
    if (!parseAddress(leader)) return;
    const known = [...this.links].find((link) => link.address === leader);
    (known ?? this.dial(leader, now, true)).leads = true;
  }

  /** Every server refuses this client: waiting would change nothing (§4). */
  private refuse(error: Error): void {
    for (const call of this.queue) {
      if (withoutEffect(call)) this.settle(call, new HandshakeError(error.message), error);
      else this.settleUnsent(call);
    }
    this.queue.clear();
  }
}
