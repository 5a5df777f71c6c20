/** One connection without I/O: the greeting, what was sent, and the answers. */
import * as codec from "./codec.js";
import {
  BusyError,
  HandshakeError,
  IndeterminateError,
  NoExtensionsError,
  NotHeldError,
  PausedError,
  TicketingError,
  UnsupportedError,
  WaitTimeoutError,
} from "./errors.js";
import { MAX_LEASE } from "./inputs.js";
import { type Call, IMMEDIATE_LIMIT, type Kind, SECOND, STORE_LIMIT } from "./state.js";

/** An answer of the server may come this late (§2.7). */
const GRACE = 250;
/** When the client notices so late that time is up, the whole process stood still (§2.7). */
const STALL = 50;
/** A release without an answer is sent again, then after twice that (§3.4). */
const REPEAT_AFTER = SECOND;
const GREETING_LIMIT = 3 * SECOND;
/** For the answer to a hello, if a call depends on that. */
const HELLO_LIMIT = 3 * SECOND;
const NUDGE_AFTER = 250;
/** Between probes when many calls wait (§2.11). */
const PROBE_SPACING = 1;
/** Between looks whether a server hangs, while calls wait (§2.12). */
const LOOK_INTERVAL = SECOND;
/** Without a byte: then a probe is sent. After as many more, the server hangs. */
const SILENT_LOOKS = 5;

/** The ops that answer a call. */
const ANSWERS: Partial<Record<Kind, string>> = {
  release: "RN",
  compensation: "RN",
  extend: "KN",
  maxHold: "KN",
  cancel: "C",
};

/** Whether the call is answered with K. */
const isExtension = (call: Call): boolean => call.kind === "extend" || call.kind === "maxHold";

export interface End {
  /** The server says that no unanswered request was executed. */
  unexecuted?: boolean;
  /** It has named this leader. */
  leader?: string;
  /** It knows no leader. */
  electing?: boolean;
}

/** What a link reports to. */
export interface LinkOwner {
  readonly changed: Link[];
  readonly secrets: Uint8Array[];
  readonly tls: boolean;
  readonly hello: string;
  maxHold: number;
  holdStale: boolean;
  watch(time: number): void;
  settle(call: Call, error?: TicketingError): void;
  again(calls: Call[], now: number, resent: boolean): void;
  compensate(key: string, token: string, now: number): void;
  cancel(call: Call, now: number): void;
  stopExtending(): void;
  proved(link: Link): void;
  steer(link: Link, leader: string, now: number): void;
  silent(link: Link, now: number): void;
  answered(link: Link, now: number): void;
  end(link: Link, error: Error, now: number, how?: End): void;
}

/** One connection. The front end calls begin, received and lost, and sends what take returns. */
export class Link {
  /** The front end looks up its host. */
  resolving = false;
  connected = false;
  /** It was greeted: requests may be sent. */
  open = false;
  /** It is only read until the server closes. */
  left = false;
  ended = false;
  /** Close the sending side when everything is sent. */
  shut = false;
  /** It has answered a request. */
  proven = false;
  /** Undefined: its hello is not answered yet. */
  hasExtensions: boolean | undefined;

  /** Unanswered, by owner. */
  readonly acquires = new Map<string, Call>();
  /** Keys by owner: their callers have left. */
  readonly abandoned = new Map<string, string>();
  /** The last wait of an abandoned attempt is over at the server. */
  waitsUntil = 0;
  /** Unanswered, by token and key; extensions too. */
  readonly releases = new Map<string, Call[]>();

  /** Infinity: no call waits. */
  private lookAt = Infinity;
  /** Since something was received. Late ones do not count. */
  private silentLooks = 0;
  /** As H has said. */
  private maxHold = 0;
  private helloBy = Infinity;
  private nudgeAt = Infinity;
  /** A reply that is not whole yet. */
  private rest = "";
  private out = "";
  /** When sent, and for which calls, by key. */
  private readonly probes = new Map<string, { sent: number; calls: Call[] }>();

  constructor(
    private readonly core: LinkOwner,
    readonly address: string,
    /** Of connecting, of the greeting, or of lingering. */
    public deadline: number,
  ) {}

  // The connection

  /** It is connected, and its TLS handshake is done. The server speaks first. */
  begin(now: number): void {
    this.connected = true;
    this.deadline = now + GREETING_LIMIT;
    if (!this.core.tls && this.core.secrets.length === 0) {
      this.nudgeAt = now + NUDGE_AFTER;
      this.core.watch(this.nudgeAt);
    }
  }

  /** The connection has ended, or could not be made. */
  lost(error: NodeJS.ErrnoException | undefined, now: number): void {
    if (!(error instanceof TicketingError)) {
      // With several addresses for a name, Node's error has no message.
      const why = error?.message || error?.code || "the server closed the connection";
      error = new Error(`${this.address}: ${why}`, { cause: error });
    }
    this.core.end(this, error, now);
  }

  /** Return what keeps the link from opening. */
  timeout(): Error {
    let why = "the connection was not established in time";
    if (this.resolving) why = "the DNS look-up has not finished in time";
    if (this.connected) why = "the server sends no greeting: it is stuck, requires TLS, or is not a Ticketing server";
    return new Error(`${this.address}: ${why}`);
  }

  /** Return what is to be sent now. */
  take(): string {
    const data = this.out;
    this.out = "";
    return data;
  }

  private write(data: string): void {
    this.out += data;
    this.core.changed.push(this);
  }

  // Calls

  /** Return whether these calls can be sent, or depend on the answer to the hello (§7.1). */
  ready(calls: Iterable<Call>, now: number): boolean {
    if (this.hasExtensions !== undefined) return true;
    if (![...calls].some((call) => call.needsExtensions || isExtension(call))) return true;
    this.helloBy = Math.min(this.helloBy, now + HELLO_LIMIT);
    this.core.watch(this.helloBy);
    return false;
  }

  /** Take these calls. From here on, a byte of them may have left (§2.5). */
  send(calls: Iterable<Call>, now: number): void {
    for (const call of calls) {
      if (call.needsExtensions && !this.hasExtensions) {
        const kind = call.resent ? IndeterminateError : UnsupportedError;
        this.core.settle(call, new kind("the server does not support this"));
      } else if (this.hasExtensions && this.maxHold === 0 && isExtension(call)) {
        // Its N would read as a lost key.
        this.core.settle(call, new NoExtensionsError("the server's MAX_HOLD is 0: it extends no lease"));
      } else {
        this.out += call.kind === "acquire" ? this.takeAcquire(call, now) : this.takeRepeatable(call, now);
        this.core.watch(call.overdue);
      }
    }
    this.core.changed.push(this);
  }

  /** Note the call as sent, and return its frame. */
  private takeAcquire(call: Call, now: number): string {
    // The wait is rounded up at the last moment (§2.3).
    const wait = call.immediate ? 0 : Math.ceil((call.deadline - now) / SECOND);
    call.since = now;
    call.overdue = Math.max(call.deadline, now + wait * SECOND + GRACE);
    // With slots, the deadline is that of the whole wait.
    if (call.immediate) call.overdue = Math.min(call.overdue, now + IMMEDIATE_LIMIT);
    if (wait > 0) {
      call.probeAt = now + this.probeInterval(call.lease);
      this.core.watch(call.probeAt);
      if (this.lookAt === Infinity) {
        this.lookAt = now + LOOK_INTERVAL;
        this.silentLooks = 0;
        this.core.watch(this.lookAt);
      }
    }
    this.acquires.set(call.id, call);
    if (call.needsExtensions) return codec.acquireWithFrame(call.id, wait, call.lease, call.holders, call.key);
    return codec.acquireFrame(call.id, wait, call.lease, call.key);
  }

  private takeRepeatable(call: Call, now: number): string {
    const patience = call.seconds * SECOND > MAX_LEASE ? STORE_LIMIT : REPEAT_AFTER;
    call.since = now;
    call.overdue = Math.min(call.deadline, now + patience * 2 ** call.repeats);
    const calls = this.releases.get(call.id + call.key);
    if (calls) calls.push(call);
    else this.releases.set(call.id + call.key, [call]);
    if (call.kind === "cancel") return codec.cancelFrame(call.id, call.key);
    if (!isExtension(call)) return codec.releaseFrame(call.id, call.key);
    if (call.kind === "maxHold" || !this.hasExtensions) return codec.extendFrame(call.id, call.seconds, call.key);
    return codec.extendWithFrame(call.id, call.seconds, call.holders, !call.extends, call.key);
  }

  /** The caller has left. A grant that still comes is released (§2.7). */
  abandon(call: Call, now: number): void {
    this.acquires.delete(call.id);
    this.abandoned.set(call.id, call.key);
    this.waitsUntil = Math.max(this.waitsUntil, call.overdue);
    if (this.hasExtensions !== false) this.core.cancel(call, now);
  }

  /** End what is overdue, and send probes. */
  tick(now: number): void {
    if (this.open && !this.left) {
      this.sweep(now);
      return;
    }
    if (this.deadline <= now) {
      this.core.end(this, this.timeout(), now);
      return;
    }
    if (this.nudgeAt <= now) {
      // A server that speaks TLS waits for the client to begin. Empty frames make it refuse the client.
      this.nudgeAt = Infinity;
      this.write("\n".repeat(5));
    }
    this.core.watch(Math.min(this.nudgeAt, this.deadline));
  }

  private sweep(now: number): void {
    const hangs = this.hangs(now);
    let silent = hangs || (this.hasExtensions === undefined && this.helloBy <= now);
    this.core.watch(this.lookAt);
    for (const call of this.acquires.values()) {
      if (hangs) {
        this.abandon(call, now);
        this.core.settle(call, new IndeterminateError("the server hangs: it has sent nothing for 10 s"));
        continue;
      }
      if (call.overdue <= now && !call.extended && now - call.overdue >= STALL) {
        call.extended = true; // the answer may lie unread in the socket
        call.overdue = now + GRACE;
      }
      if (call.overdue <= now) {
        silent = true;
        this.abandon(call, now);
        this.core.settle(call, new IndeterminateError("the server has not answered in time"));
        continue;
      }
      if (call.probeAt <= now + this.probeInterval(call.lease) / 4) this.probe(call, now);
      this.core.watch(Math.min(call.overdue, call.probeAt));
    }
    for (const [id, calls] of this.releases) {
      const late = calls.filter((call) => call.overdue <= now);
      const rest = calls.filter((call) => call.overdue > now);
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

  /** Look whether something has come. If not for a while, send a probe. Return whether that was in vain too. */
  private hangs(now: number): boolean {
    if (now < this.lookAt) return false;
    if (this.acquires.size === 0) {
      this.lookAt = Infinity;
      return false;
    }
    // If it is late, this process was stopped, and answers may lie unread in the socket.
    if (now - this.lookAt < STALL) this.silentLooks++;
    this.lookAt = now + LOOK_INTERVAL;
    if (this.silentLooks >= SILENT_LOOKS && this.probes.size === 0) {
      this.silentLooks = SILENT_LOOKS;
      const waiting = [...this.acquires.values()].find((call) => call.probeAt !== Infinity);
      if (waiting) waiting.probeAt = now;
    }
    return this.silentLooks >= 2 * SILENT_LOOKS;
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
    this.silentLooks = 0;
    try {
      this.read(this.rest + data, now);
    } catch (error) {
      if (!(error instanceof codec.MalformedError)) throw error;
      const kind = this.open ? Error : HandshakeError;
      this.core.end(this, new kind(`${this.address}: ${error.message}`), now);
    }
    this.core.answered(this, now);
  }

  private read(data: string, now: number): void {
    let at = this.open ? 0 : this.greeted(data);
    while (this.open && at < data.length && !this.ended) {
      const reply = codec.parseReply(data, at, this.hasExtensions !== false);
      if (!reply) break;
      at = reply.end;
      this.match(reply, now);
    }
    this.rest = data.slice(at);
  }

  /** Answer the greeting once it is whole, and return where the replies begin. */
  private greeted(data: string): number {
    if (data.startsWith("\x15")) throw new codec.MalformedError("the server requires TLS"); // a TLS alert
    const end = data.indexOf("\n");
    if (end < 0 && data.length < 256) return 0;
    const { required, nonce } = codec.parseGreeting(data.slice(0, Math.max(end, 0)));
    const [secret] = this.core.secrets;
    if (required && !secret) {
      throw new codec.MalformedError("the server requires a secret and the client has none");
    }
    if (secret && !required) {
      throw new codec.MalformedError("the client has a secret and the server has none");
    }
    if (secret) this.write(`${codec.digest(secret, nonce)}\n`);
    this.write(this.core.hello);
    this.open = true;
    this.nudgeAt = Infinity;
    return end + 1;
  }

  private match(reply: codec.Reply, now: number): void {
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
        if (reply.op === "N" && reply.token === codec.HELLO) this.hasExtensions = false;
        else this.matchRelease(reply, now);
        break;
      case "H":
        this.hasExtensions = true;
        this.maxHold = this.core.maxHold = Number(codec.decodeToken(reply.token)) * SECOND;
        this.core.holdStale = false;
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
      this.core.secrets.reverse();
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
    if (reply.op === "A") {
      call.token = reply.token;
      this.core.settle(call);
    } else if (reply.op === "T") {
      this.core.settle(call, new WaitTimeoutError("timed out waiting for the lock: another program has the key"));
    } else if (reply.op === "U") {
      this.core.settle(call, new PausedError("the server is unavailable: paused after a crash or recovery"));
    } else if (reply.op === "V") {
      this.core.settle(call, new UnsupportedError("the server does not support this until every member is upgraded"));
    } else {
      this.core.settle(call, new BusyError("a limit of the server is reached"));
    }
  }

  private matchRelease(reply: codec.Reply, now: number): void {
    if (reply.token === codec.NO_TOKEN && reply.op === "N") {
      this.probed(reply.text);
      return;
    }
    const question = codec.NO_TOKEN + reply.text; // for MAX_HOLD
    const calls = this.releases.get((reply.token || reply.owner) + reply.text) ?? this.releases.get(question) ?? [];
    const at = calls.findIndex((call) => ANSWERS[call.kind]?.includes(reply.op));
    const call = calls[at];
    if (!call) return;
    calls.splice(at, 1);
    if (calls.length === 0) this.releases.delete(call.id + call.key);
    this.prove();
    call.token = reply.token;
    call.confirmed = reply.op !== "N";
    if (call.confirmed || (call.resent && now < call.ends)) {
      this.core.settle(call); // with N, an earlier one has probably released it (§3.2)
    } else if (call.kind === "extend" && now + call.seconds * SECOND > call.limit) {
      // The key may be held (§5.3).
      const shorter = call.seconds - 1 - Math.floor((now - call.since) / SECOND);
      if (!call.extends && shorter > 0) {
        call.seconds = shorter; // keep takes what MAX_HOLD still allows
        this.core.again([call], now, false);
        return;
      }
      const text = "the server refuses an extension, which may have come too late for its MAX_HOLD";
      this.core.settle(call, new IndeterminateError(text));
    } else {
      const again = call.resent ? ", or an earlier release did it, whose answer was lost" : "";
      this.core.settle(call, new NotHeldError(`the token does not hold the key: its lease has expired${again}`));
    }
  }

  private prove(): void {
    if (this.proven) return;
    this.proven = true;
    this.core.proved(this);
  }
}
