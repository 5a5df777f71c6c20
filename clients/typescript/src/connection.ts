/** One connection without I/O, and without its calls: the greeting, the hellos, and the bytes in both directions. */
import * as codec from "./codec.js";
import type { Secrets } from "./secrets.js";
import { SECOND } from "./state.js";

const GREETING_TIMEOUT = 3 * SECOND;
const NUDGE_DELAY = 250;

/** What a connection needs of its client. */
export interface ConnectionOwner {
  readonly changed: Connection[];
  readonly secrets: Secrets;
  readonly tls: boolean;
  readonly hello: string;
  maxHold: number;
  maxHoldStale: boolean;
  scheduleTick(time: number): void;
}

export abstract class Connection {
  /** The front end looks up its host. */
  resolving = false;
  /** The IP address that the front end has dialled, until a request is answered. */
  peer: string | undefined;
  /** That of the last link to this address that came to nothing. */
  failedPeer: string | undefined;
  /** The host has accepted the TCP connection. Until then, Node cannot exit. */
  tcpConnected = false;
  connected = false;
  /** It was greeted: requests may be sent. */
  open = false;
  closed = false;
  /** Close the sending side when everything is sent. */
  halfClose = false;
  /** It only asks whether its server leads, with the first hello (§2.13). */
  isPoll = false;
  /** Undefined: its hellos are not answered yet. */
  hasExtensions: boolean | undefined;
  /** Of the extensions. */
  level = 0;
  channel = 0; // §7.7
  generation = 0;
  /** As H has said. */
  maxHold = 0;
  user = "";

  /** That it has proved. */
  protected secret: Buffer | undefined;
  /** To be sent. */
  protected out = "";
  /** A reply that is not whole yet. */
  private partialReply = "";
  private nudgeAt = Infinity;

  constructor(
    protected readonly core: ConnectionOwner,
    readonly address: string,
    /** Of connecting, of the greeting, or of lingering. */
    public deadline: number,
  ) {}

  protected abstract match(reply: codec.Reply, now: number): void;

  /** It is connected, and its TLS handshake is done. The server speaks first. */
  handleConnected(now: number): void {
    this.connected = true;
    this.deadline = now + GREETING_TIMEOUT;
    if (!this.core.tls && !this.core.secrets.hasSecret) {
      this.nudgeAt = now + NUDGE_DELAY;
      this.core.scheduleTick(this.nudgeAt);
    }
  }

  protected maybeNudge(now: number): void {
    if (this.nudgeAt <= now) {
      // A server that speaks TLS waits for the client to begin. Empty frames make it refuse the client.
      this.nudgeAt = Infinity;
      this.write("\n".repeat(5));
    }
    this.core.scheduleTick(Math.min(this.nudgeAt, this.deadline));
  }

  /** Return what keeps the link from opening. */
  timeoutError(): Error {
    let why = "the connection was not established in time";
    if (this.resolving) why = "the DNS look-up has not finished in time";
    if (this.connected) why = "the server sends no greeting: it is stuck, requires TLS, or is not a Ticketing server";
    return new Error(`${this.address}: ${why}`);
  }

  /** Return what is to be sent now. */
  takeOutput(): string {
    const data = this.out;
    this.out = "";
    return data;
  }

  /** Make a scout an ordinary connection, with the second hello. */
  takeChannel(channel: number, generation: number): void {
    this.isPoll = false;
    this.channel = channel;
    this.generation = generation;
    this.write(codec.channelFrame(channel, generation));
  }

  protected write(data: string): void {
    this.out += data;
    this.core.changed.push(this);
  }

  /** Pass each whole reply to match, or throw a `MalformedError`. */
  protected read(more: string, now: number): void {
    const data = this.partialReply + more;
    let at = this.open ? 0 : this.handleGreeting(data);
    while (this.open && at < data.length && !this.closed) {
      const reply = codec.parseReply(data, at, this.hasExtensions !== false);
      if (!reply) break;
      at = reply.end;
      this.match(reply, now);
    }
    this.partialReply = data.slice(at);
  }

  /** Answer the greeting once it is whole, and return where the replies begin. */
  private handleGreeting(data: string): number {
    if (data.startsWith("\x15")) throw new codec.MalformedError("the server requires TLS"); // a TLS alert
    const end = data.indexOf("\n");
    if (end < 0 && data.length < 256) return 0;
    const { required, nonce } = codec.parseGreeting(data.slice(0, Math.max(end, 0)));
    const secret = this.core.secrets.pick();
    this.secret = secret;
    if (required && !secret) {
      throw new codec.MalformedError("the server requires a secret and the client has none");
    }
    if (secret && !required) {
      throw new codec.MalformedError("the client has a secret and the server has none");
    }
    if (secret) this.write(`${codec.digest(secret, nonce)}\n`);
    this.write(this.core.hello);
    if (!this.isPoll) this.write(codec.channelFrame(this.channel, this.generation));
    this.open = true;
    this.nudgeAt = Infinity;
    return end + 1;
  }

  /** Take the answer to a hello, and return whether it has decided the level (§7.1). */
  protected learnLevel(reply: codec.Reply): boolean {
    if (this.hasExtensions !== undefined) return false;
    if (reply.op === "H") {
      this.maxHold = this.core.maxHold = Number(codec.decodeToken(reply.token)) * SECOND;
      this.core.maxHoldStale = false;
      if (++this.level < 2) return false;
      this.user = codec.decodeText(reply.text.slice("2=".length));
    }
    this.hasExtensions = this.level > 0;
    this.core.secrets.handleAccepted(this.secret);
    return true;
  }
}
