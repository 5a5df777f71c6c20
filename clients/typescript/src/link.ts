/** The calls on one connection, without I/O: what was sent, what is overdue, and which call a reply answers. */
import * as codec from "./codec.js";
import { Connection, type ConnectionOwner } from "./connection.js";
import { HandshakeError, IndeterminateError, NoExtensionsError, TicketingError, UnsupportedError } from "./errors.js";
import { MAX_LEASE, MAX_WAIT } from "./inputs.js";
import { type Settler, settleAcquire, settleRefused, settleRepeatable } from "./outcomes.js";
import { acquireRequest, repeatableRequest } from "./requests.js";
import { Call, HANDSHAKE_LIMIT, IMMEDIATE_LIMIT, type Kind, REPEAT_AFTER, SECOND, STORE_LIMIT } from "./state.js";

/** An answer of the server may come this late (§2.7). */
const GRACE = 250;
/** When the client notices so late that time is up, the whole process stood still (§2.7). */
const STALL = 50;
/** For the answer to a hello, if a call depends on that. */
const HELLO_LIMIT = 3 * SECOND;
/** Between probes when many calls wait (§2.11). */
const PROBE_SPACING = 1;
/** Between looks whether a server hangs, while calls wait (§2.12). */
const LOOK_INTERVAL = SECOND / 2;
/** Without a byte: then a probe is sent. After as many more, the server hangs. */
const SILENT_LOOKS = 10;
/** The same in a cluster, but after as many more the others are asked who leads (§2.13). */
const SUSPECT_LOOKS = 2;
/** Such a wait has time for another attempt after that of a hung server (§8.4). */
const OUTLASTS_HANG = 15 * SECOND;
/** By then the server has closed a connection that delivers nothing (protocol.md §1.9). */
export const STRAY_LIMIT = 60 * SECOND;
const LIMIT_HINT = "; the server may have reached MAX_CONNECTIONS, or the user its max_connections";

/** The ops that answer a call. */
const ANSWERS: Partial<Record<Kind, string>> = {
  release: "RN",
  compensation: "RN",
  extend: "KN",
  maxHold: "KN",
  cancel: "C",
  inspect: "I",
  stray: "KN",
};

/** Whether the call is answered with K. */
const isExtension = (call: Call): boolean => call.kind === "extend" || call.kind === "maxHold";

const dependsOnLevel = (call: Call): boolean =>
  call.needsExtensions || call.survives || call.repeated || call.kind === "inspect" || isExtension(call);

/** Return what takes the place of an overdue extension, and its reply. */
function stray(call: Call, now: number): Call {
  const copy = new Call("stray", call.id, call.key, 0);
  return Object.assign(copy, { seconds: call.seconds, extends: call.extends, overdue: now + STRAY_LIMIT });
}

export interface End {
  /** The server says that no unanswered request was executed. */
  unexecuted?: boolean;
  /** It has named this leader. */
  leader?: string;
  /** It knows no leader. */
  electing?: boolean;
}

/** What a link reports to. */
export interface LinkOwner extends ConnectionOwner, Settler {
  compensate(key: string, token: string, now: number): void;
  cancel(call: Call, now: number): void;
  stopExtending(): void;
  races(call: Call, own: Link): boolean;
  others(link: Link): string[];
  suspect(link: Link, now: number): void;
  foundLeader(scout: Link, now: number): void;
  overdue(link: Link, now: number): void;
  expectsDelay(link: Link, now: number): boolean;
  welcomed(link: Link, now: number): void;
  proved(link: Link): void;
  steer(link: Link, leader: string, now: number): void;
  silent(link: Link, now: number): void;
  answered(link: Link, now: number): void;
  refused(link: Link, now: number): void;
  end(link: Link, error: Error, now: number, how?: End): void;
}

/** The front end calls begin, received and lost, and sends what take returns. */
export class Link extends Connection {
  /** It is only read until the server closes. */
  left = false;
  /** It has answered a request. */
  proven = false;
  /** It only takes over a channel (§7.7). */
  fences = false;
  /** A later link has taken over its channel, so no further request of it executes. */
  fenced = false;
  /** "No such host", if it goes to the previous address (§4.2). */
  dnsFailure = "";
  /** A redirect or an earlier answer has said that its server leads. */
  leads = false;
  /** When something was last received, or else when it was dialled. */
  heard = 0;
  /** Since then. Late ones do not count. */
  silentLooks = 0;
  /** Another server may lead by now. */
  suspected = false;
  /** It was retired for silence, and has not answered since (§3.4). */
  silenced = false;

  /** Unanswered, by owner. */
  readonly acquires = new Map<string, Call>();
  /** Keys by owner: their callers have left. */
  readonly abandoned = new Map<string, string>();
  /** The last wait of an abandoned attempt is over at the server. */
  waitsUntil = 0;
  /** Once it is left, it keeps the process alive until then. */
  urgentUntil = Infinity;
  /** Unanswered, by token and key; extensions too. */
  readonly releases = new Map<string, Call[]>();

  /** Infinity: no call waits. */
  private lookAt = Infinity;
  /** It takes no more calls. */
  private retired = false;
  /** Since something was last received. */
  private pinged = false;
  private helloBy = Infinity;
  /** Of the last hello (§7.11). Empty: the client's. */
  private name = "";
  /** When sent, and for which calls, by key. */
  private readonly probes = new Map<string, { sent: number; calls: Call[] }>();

  constructor(
    protected override readonly core: LinkOwner,
    address: string,
    deadline: number,
  ) {
    super(core, address, deadline);
  }

  /** The connection has ended, or could not be made. */
  lost(error: NodeJS.ErrnoException | undefined, now: number): void {
    const closed = !error || error.code === "ECONNRESET" || error.code === "EPIPE";
    const hint = closed && this.hasExtensions === undefined ? LIMIT_HINT : "";
    if (!(error instanceof TicketingError)) {
      // With several addresses for a name, Node's error has no message.
      const why = error?.message || error?.code || "the server closed the connection";
      error = new Error(`${this.address}: ${why}${hint}`, { cause: error });
    }
    this.core.end(this, error, now);
    if (hint && this.level === 1) this.core.refused(this, now);
  }

  // Calls

  /** Whether an answer is awaited, other than that to a stray extension. */
  get busy(): boolean {
    if (this.acquires.size > 0 || this.left) return true;
    for (const calls of this.releases.values()) if (calls.some((call) => call.kind !== "stray")) return true;
    return false;
  }

  /** Like busy, but without the requests for which neither the process nor close waits. */
  get urgent(): boolean {
    if (this.acquires.size > 0 || this.left) return true;
    for (const calls of this.releases.values()) {
      if (calls.some((call) => call.kind !== "stray" && call.urgentUntil > 0)) return true;
    }
    return false;
  }

  get hasUnansweredKeep(): boolean {
    return [...this.releases.values()].some((calls) => calls.some((call) => this.setsLease(call)));
  }

  mayShorten(keep: Call): boolean {
    return (this.releases.get(keep.slot) ?? []).some((call) => this.setsLease(call) && call.seconds < keep.seconds);
  }

  private setsLease(call: Call): boolean {
    return ["extend", "stray"].includes(call.kind) && !(call.extends && this.level === 2);
  }

  /** Return whether these calls can be sent, or depend on the answer to the hello (§7.1). */
  ready(calls: Iterable<Call>, now: number): boolean {
    if (this.hasExtensions !== undefined) return true;
    if (this.scouts) return false;
    if (![...calls].some(dependsOnLevel)) return true;
    this.helloBy = Math.min(this.helloBy, now + (this.core.expectsDelay(this, now) ? HANDSHAKE_LIMIT : HELLO_LIMIT));
    this.core.watch(this.helloBy);
    return false;
  }

  /** Take these calls. From here on, a byte of them may have left (§2.5). */
  send(calls: Iterable<Call>, now: number): void {
    for (const call of calls) {
      if ((call.needsExtensions && !this.hasExtensions) || (call.kind === "inspect" && this.level < 2)) {
        const kind = call.resent && call.kind !== "inspect" ? IndeterminateError : UnsupportedError;
        this.core.settle(call, new kind("the server does not support this"));
      } else if (this.hasExtensions && this.maxHold === 0 && isExtension(call)) {
        // Its N would read as a lost key.
        this.core.settle(call, new NoExtensionsError("the server's MAX_HOLD is 0: it extends no lease"));
      } else if (this.hasExtensions && call.kind === "maxHold") {
        call.token = codec.encodeOwner(this.maxHold / SECOND);
        this.core.settle(call);
      } else {
        if (call.name !== this.name && (call.kind === "acquire" || call.kind === "extend")) {
          this.name = call.name;
          this.out += this.hello;
        }
        this.out += call.kind === "acquire" ? this.takeAcquire(call, now) : this.takeRepeatable(call, now);
        this.core.watch(call.overdue);
      }
    }
    this.core.changed.push(this);
  }

  private get hello(): string {
    return this.name ? codec.renamed(this.core.hello, this.name) : this.core.hello;
  }

  /** Note the call as sent, and return its frame. */
  private takeAcquire(call: Call, now: number): string {
    // The wait is rounded up at the last moment (§2.3).
    const unit = call.survives && this.level === 2 ? 1 : SECOND;
    const wait = call.immediate ? 0 : Math.ceil((call.deadline - now) / unit) * unit;
    call.since = now;
    call.path = this;
    call.overdue = Math.max(call.deadline, now + wait + GRACE);
    call.partial = wait > MAX_WAIT && !this.hasExtensions;
    // With slots, the deadline is that of the whole wait.
    if (this.checksByPing(call)) call.overdue = Math.min(call.deadline, now + REPEAT_AFTER / 2);
    else if (call.immediate) call.overdue = Math.min(call.overdue, now + IMMEDIATE_LIMIT);
    else if (call.survives) call.overdue = call.deadline + SECOND + GRACE;
    call.checkAt = Infinity;
    if (call.survives && !call.immediate && this.level === 2) {
      // It does no worse than a wait of 0 (§8.4).
      call.overdue = Math.max(call.overdue, call.began + IMMEDIATE_LIMIT);
      if (!call.repeated && (wait < OUTLASTS_HANG || now - this.heard >= SECOND)) call.checkAt = now + SECOND;
      this.core.watch(call.checkAt);
    }
    if (wait > 0) {
      call.probeAt = now + this.probeInterval(call.lease);
      this.core.watch(call.probeAt);
    }
    if (this.lookAt === Infinity) {
      this.lookAt = now + LOOK_INTERVAL;
      this.silentLooks = 0;
      this.core.watch(this.lookAt);
    }
    this.acquires.set(call.id, call);
    return acquireRequest(call, call.partial ? MAX_WAIT : wait, this.level, now);
  }

  /** Whether an acquire is given up as soon as a ping is unanswered, which leaves time for another one (§8.4). */
  private checksByPing(call: Call): boolean {
    return call.immediate && call.survives && !call.repeated && this.level === 2;
  }

  private takeRepeatable(call: Call, now: number): string {
    let patience = call.seconds * SECOND > MAX_LEASE ? STORE_LIMIT : REPEAT_AFTER;
    if (this.level === 2) patience = REPEAT_AFTER / 2;
    call.since = now;
    call.checked = 0;
    call.overdue = Math.min(call.deadline, now + patience * 2 ** call.repeats);
    call.racing = call.kind === "extend" && !call.extends && this.core.races(call, this);
    const { slot } = call;
    const calls = this.releases.get(slot);
    if (calls) calls.push(call);
    else this.releases.set(slot, [call]);
    return repeatableRequest(call, this.level);
  }

  /** The caller has left. A grant that still comes is released (§2.7). */
  abandon(call: Call, now: number): void {
    this.acquires.delete(call.id);
    this.abandoned.set(call.id, call.key);
    this.waitsUntil = Math.max(this.waitsUntil, call.overdue);
    if (this.hasExtensions !== false) this.core.cancel(call, now);
    if (this.retired) this.cancelHere(call.id, call.key);
  }

  /** It takes no more calls. */
  retire(): void {
    this.retired = true;
    for (const [owner, key] of this.abandoned) this.cancelHere(owner, key);
  }

  /** It takes calls again. */
  reinstate(): void {
    this.retired = false;
  }

  /** A cancellation on another link could overtake its acquire, so a copy goes behind it (§7.3). */
  private cancelHere(owner: string, key: string): void {
    if (this.hasExtensions && !this.ended) this.write(codec.cancelFrame(owner, key));
  }

  /** The server will not answer. */
  giveUp(why: string, now: number): void {
    this.suspected = false;
    for (const call of this.acquires.values()) {
      this.abandon(call, now);
      this.core.settle(call, new IndeterminateError(why));
    }
    this.core.silent(this, now);
  }

  /** End what is overdue, and send probes. */
  tick(now: number): void {
    if (this.open && !(this.left || this.scouts || this.fences)) this.sweep(now);
    else if (this.deadline <= now) this.core.overdue(this, now);
    else this.maybeNudge(now);
  }

  private sweep(now: number): void {
    this.look(now);
    let silent = this.hasExtensions === undefined && this.helloBy <= now;
    this.core.watch(this.lookAt);
    for (const call of this.acquires.values()) {
      if (this.checksByPing(call)) this.maybeWaitLonger(call, now);
      if (call.overdue <= now && !call.extended && now - call.overdue >= STALL) {
        call.extended = true; // the answer may lie unread in the socket
        call.overdue = now + GRACE;
      }
      if (call.checkAt <= now) this.checkReached(call, now);
      if (call.overdue <= now || call.unreached) {
        silent = true;
        this.abandon(call, now);
        this.core.settle(call, new IndeterminateError("the server has not answered in time"));
        continue;
      }
      if (call.probeAt <= now + this.probeInterval(call.lease) / 4) this.probe(call, now);
      this.core.watch(Math.min(call.overdue, call.probeAt, call.checkAt));
    }
    for (const [id, calls] of this.releases) {
      for (const call of calls) this.maybeWaitLonger(call, now);
      const late = calls.filter((call) => call.overdue <= now);
      const rest = calls
        .filter((call) => call.overdue > now || call.kind === "extend")
        .map((call) => (call.overdue > now ? call : stray(call, now)));
      for (const call of rest) this.core.watch(call.overdue);
      if (late.length === 0) continue;
      silent = true;
      if (rest.length > 0) this.releases.set(id, rest);
      else this.releases.delete(id);
      for (const call of late) call.repeats++;
      this.core.again(late, now, true);
    }
    if (silent) this.core.silent(this, now);
  }

  /** A server that answers a hello is only waiting for its disk (§7.8). */
  private maybeWaitLonger(call: Call, now: number): void {
    if (this.level < 2 || now < call.overdue || now >= call.deadline || this.heard < call.checked) return;
    call.checked = now;
    call.overdue = Math.min(call.deadline, now + (REPEAT_AFTER / 2) * 2 ** call.repeats);
    this.ping();
  }

  /** Ping behind a first attempt, and give it up if nothing comes: a NAT may have dropped the link (§8.4). */
  private checkReached(call: Call, now: number): void {
    if (call.checked === 0) {
      call.checked = now;
      call.checkAt = now + SECOND;
      this.ping();
    } else if (this.heard >= call.checked) {
      call.checkAt = Infinity;
    } else if (now - call.checkAt >= STALL && !call.extended) {
      call.extended = true; // the answer may lie unread in the socket
      call.checkAt = now + GRACE;
    } else {
      call.unreached = true;
    }
  }

  ping(): void {
    if (!this.pinged) this.write(this.hello);
    this.pinged = true;
  }

  /** Look whether something has come. If not for a while, send a probe, and act if that is in vain too. */
  private look(now: number): void {
    if (now < this.lookAt) return;
    if (this.acquires.size === 0) {
      this.lookAt = Infinity;
      this.suspected = false;
      return;
    }
    // If it is late, this process was stopped, and answers may lie unread in the socket.
    if (now - this.lookAt < STALL) this.silentLooks++;
    this.lookAt = now + LOOK_INTERVAL;
    const inCluster = this.core.others(this).length > 0;
    const patience = inCluster ? SUSPECT_LOOKS : SILENT_LOOKS;
    if (this.silentLooks >= patience && this.probes.size === 0) {
      const waiting = [...this.acquires.values()].find((call) => call.probeAt !== Infinity);
      if (waiting) [this.silentLooks, waiting.probeAt] = [patience, now];
    }
    if (this.silentLooks >= 2 * SILENT_LOOKS) {
      this.giveUp("the server hangs: it has sent nothing for 10 s", now);
    } else if (inCluster && this.silentLooks >= 2 * patience) {
      this.suspected = true;
      this.core.suspect(this, now);
    }
  }

  // Probes: a release with token 0 is always answered, in the order of the grants for its key. So a grant that comes
  // after the answer was made after the probe was sent (§2.11).

  /** Return how often the since of a waiting call is renewed. */
  private probeInterval(lease: number): number {
    const waiting = this.acquires.size + this.releases.size;
    return Math.floor(Math.min(Math.max((lease * SECOND) / 10, waiting * PROBE_SPACING), (lease * SECOND) / 3));
  }

  private probe(call: Call, now: number): void {
    let probe = this.probes.get(call.key);
    if (!probe) {
      probe = { sent: now, calls: [] };
      this.probes.set(call.key, probe);
      this.write(codec.releaseFrame(codec.NO_TOKEN, call.key));
    }
    if (probe.sent === now) {
      probe.calls.push(call);
      call.probeAt = Infinity;
    } else {
      call.probeAt = now + this.probeInterval(call.lease); // one is under way for others
    }
  }

  private probed(key: string): void {
    const probe = this.probes.get(key);
    if (!probe) return;
    this.probes.delete(key);
    for (const call of probe.calls) {
      if (!this.acquires.has(call.id)) continue; // it was granted before
      call.since = probe.sent;
      call.probeAt = probe.sent + this.probeInterval(call.lease);
      this.core.watch(call.probeAt);
    }
  }

  // Replies

  /** Take what the server sent. */
  received(data: string, now: number): void {
    if (this.ended) return;
    this.heard = now;
    this.suspected = this.pinged = false;
    this.silentLooks = 0;
    try {
      this.read(data, now);
    } catch (error) {
      if (!(error instanceof codec.MalformedError)) throw error;
      const kind = this.open ? Error : HandshakeError;
      this.core.end(this, new kind(`${this.address}: ${error.message}`), now);
    }
    this.core.answered(this, now);
  }

  protected match(reply: codec.Reply, now: number): void {
    switch (reply.op) {
      case "A":
      case "T":
      case "B":
      case "U":
      case "V":
        this.matchAcquire(reply, now);
        break;
      case "R":
      case "N":
      case "K":
      case "C":
        if (reply.token === codec.HELLO || reply.token === codec.HELLO_2) this.matchHello(reply, now);
        else this.matchRelease(reply, now);
        break;
      case "H":
        this.matchHello(reply, now);
        break;
      case "I": {
        const call = this.takeCall("I", reply.owner, "");
        if (call) this.core.settle(Object.assign(call, { answer: reply.text }));
        break;
      }
      case "F":
        this.matchRefusal(reply, now);
        break;
      case "L": // says nothing about calls (protocol.md §9)
        this.core.steer(this, codec.decodeText(reply.text), now);
        break;
      case "M": {
        const leader = codec.decodeText(reply.text);
        const error = new Error(`${this.address}: the leader is at ${JSON.stringify(leader)}`);
        this.core.end(this, error, now, { unexecuted: true, leader });
        break;
      }
      case "E":
        this.refused(codec.decodeText(reply.text), now);
    }
  }

  /** The server ends the connection with a reason, which says what became of the calls (protocol.md §6). */
  private refused(reason: string, now: number): void {
    const text = `${this.address}: the server says ${JSON.stringify(reason)}`;
    if (reason === "auth_failed") {
      this.core.secrets.handleRejected(this.secret);
      this.core.end(this, new HandshakeError(`${text}: the secret is wrong`), now, { unexecuted: true });
      return;
    }
    if (reason === "bad_op") {
      for (const [id, calls] of this.releases) {
        const extensions = calls.filter((call) => isExtension(call));
        const others = calls.filter((call) => !isExtension(call));
        this.releases.set(id, others);
        if (extensions.length > 0) this.core.stopExtending();
        for (const call of extensions) {
          this.core.settle(call, new NoExtensionsError("the server's MAX_HOLD is 0: it extends no lease"));
        }
      }
    }
    const electing = reason === "no_leader";
    this.core.end(this, new Error(text), now, { unexecuted: electing || reason === "not_active", electing });
  }

  private matchHello(reply: codec.Reply, now: number): void {
    if (this.scouts) this.core.foundLeader(this, now);
    if (this.ended || !this.learnLevel(reply)) return;
    this.fences = false;
    this.core.welcomed(this, now);
  }

  private matchAcquire(reply: codec.Reply, now: number): void {
    const call = this.acquires.get(reply.owner);
    if (!call) {
      // The caller has left. What matches nothing at all is ignored: it may be the lock of another program.
      if (this.abandoned.get(reply.owner) === reply.text) {
        this.abandoned.delete(reply.owner);
        if (reply.op === "A") this.core.compensate(reply.text, reply.token, now);
      }
      return;
    }
    if (call.key !== reply.text) throw new codec.MalformedError("the server answered an attempt with another key");
    this.acquires.delete(reply.owner);
    this.prove();
    settleAcquire(this.core, call, reply);
  }

  /** Return the oldest call that this reply answers, unless it was given up. */
  private takeCall(op: string, id: string, key: string): Call | undefined {
    const calls = this.releases.get(id + key) ?? this.releases.get(codec.NO_TOKEN + key) ?? []; // or asks for MAX_HOLD
    const at = calls.findIndex((call) => ANSWERS[call.kind]?.includes(op));
    const call = calls[at];
    if (!call) return undefined;
    calls.splice(at, 1);
    if (calls.length === 0) this.releases.delete(call.slot);
    this.prove();
    return call.kind === "stray" ? undefined : call;
  }

  private matchRelease(reply: codec.Reply, now: number): void {
    if (reply.token === codec.NO_TOKEN && reply.op === "N") {
      this.probed(reply.text);
      return;
    }
    const call = this.takeCall(reply.op, reply.token || reply.owner, reply.text);
    if (call) settleRepeatable(this.core, this, call, reply, now);
  }

  private matchRefusal({ owner: id, text }: codec.Reply, now: number): void {
    const [op, reason] = [text[0]!, text.charCodeAt(1)];
    const call = op === "A" ? this.acquires.get(id) : this.takeCall(op, id, op === "I" ? "" : text.slice(2));
    if (op === "A") for (const attempts of [this.acquires, this.abandoned]) attempts.delete(id);
    if (call) settleRefused(this.core, this, call, reason, now);
  }

  private prove(): void {
    if (this.proven) return;
    this.proven = true;
    this.core.proved(this);
  }
}
