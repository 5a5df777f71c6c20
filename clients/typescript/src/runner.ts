/** Connects the core to sockets, timers and promises. */
import type { LookupAddress, LookupOptions } from "node:dns";
import { connect as connectTcp, isIP, type LookupFunction, type Socket } from "node:net";
import { type ConnectionOptions, connect as connectTls } from "node:tls";

import { now } from "./clock.js";
import type { Core } from "./core.js";
import { HandshakeError } from "./errors.js";
import { parseAddress } from "./inputs.js";
import type { Link } from "./link.js";
import { Resolver, startAfter, UnknownHostError } from "./resolver.js";
import type { Call } from "./state.js";
import { clearTimeout, setImmediate, setTimeout, soon } from "./timers.js";

export class Runner {
  private readonly sockets = new Map<Link, Socket>();
  private turnScheduled = false;
  private timer: NodeJS.Timeout | undefined;
  private timerAt = Infinity;
  /** Sockets and timer keep the process alive. */
  private busy = true;
  /** Lets the process end soon after the last call. To do it after each call would cost more than the call. */
  private readonly idleTimer = setTimeout(() => {
    if (!this.core.busy) this.keepAlive(false);
  }, 10).unref();
  /**
   * The links that wait for their socket. A connect keeps the process alive even if its socket is unreferenced. So while
   * no caller waits, connects do not overlap, and the process can exit in the gap between two.
   */
  private readonly undialled = new Set<Link>();
  private readonly dialGapTimer = setTimeout(() => this.maybeDialNext(), 50).unref();
  /** Close waits for it. */
  private drained: (() => void) | undefined;
  /** How many functions run under a lock. Close waits for them too (§9.5). */
  private jobs = 0;

  constructor(
    private readonly core: Core,
    readonly tls: ConnectionOptions | undefined,
    readonly resolver = new Resolver(),
  ) {}

  /** Wait for the outcome of a call, and reject with its error. An aborted signal ends the waiting. */
  waitCompleted(call: Call, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      this.scheduleTurn();
      const complete = () => {
        if (call.error) reject(call.error);
        else resolve();
      };
      call.waiter = complete;
      if (!signal) return;
      const abort = () => {
        this.core.abandon(call, now());
        this.scheduleTurn();
        reject(signal.reason as Error);
      };
      signal.addEventListener("abort", abort, { once: true });
      call.waiter = () => {
        signal.removeEventListener("abort", abort);
        complete();
      };
    });
  }

  beginJob(): void {
    this.jobs++;
  }

  endJob(): void {
    if (--this.jobs === 0 && this.drained) this.scheduleTurn();
  }

  /** End the calls that wait. Work has one second to return and release. */
  async close(): Promise<void> {
    this.core.close(now());
    this.turn();
    await new Promise(setImmediate); // calls for several keys release those that they have
    await new Promise<void>((resolve) => {
      const limit = setTimeout(resolve, 1000);
      this.drained = () => {
        clearTimeout(limit);
        resolve();
      };
      this.turn();
    });
    this.abort();
  }

  /** End everything at once. */
  abort(): void {
    this.core.abort(now());
    this.turn();
    clearTimeout(this.timer);
    clearTimeout(this.idleTimer);
    clearTimeout(this.dialGapTimer);
  }

  // Events of the core

  /** All calls that are made before the event loop goes on leave in one packet. */
  scheduleTurn(): void {
    if (this.turnScheduled) return;
    this.turnScheduled = true;
    soon(this.turn);
  }

  /** The core has something to do later. */
  scheduleTimer(): void {
    if (this.core.nextTickAt < this.timerAt) this.scheduleTurn();
  }

  /** Let the core go on, and carry out what it wants. */
  private readonly turn = (): void => {
    this.turnScheduled = false;
    const { core } = this;
    const time = now();
    core.advance(time);
    for (let link = core.changed.pop(); link; link = core.changed.pop()) this.apply(link);
    if (core.completed.length > 0) {
      const { completed } = core;
      core.completed = [];
      for (const call of completed) call.waiter?.();
    }
    if (core.nextTickAt < this.timerAt) {
      clearTimeout(this.timer);
      this.timerAt = core.nextTickAt;
      // The timer's clock may stand still while the machine is suspended.
      this.timer = setTimeout(this.wake, Math.min(core.nextTickAt - time, 1000));
      if (!this.busy) this.timer.unref();
    }
    if (core.busy) {
      if (!this.busy) this.keepAlive(true);
      if (this.undialled.size > 0) for (const link of this.undialled) this.dial(link);
    } else {
      if (this.busy) this.idleTimer.refresh();
      if (this.jobs === 0) this.drained?.();
    }
  };

  private readonly wake = (): void => {
    this.timerAt = Infinity;
    this.turn();
  };

  private keepAlive(busy: boolean): void {
    this.busy = busy;
    for (const what of [this.timer, ...this.sockets.values()]) {
      if (busy) what?.ref();
      else what?.unref();
    }
  }

  private apply(link: Link): void {
    const socket = this.sockets.get(link);
    if (link.closed) {
      socket?.destroy();
      this.sockets.delete(link);
      this.undialled.delete(link);
      this.dialGapTimer.refresh();
    } else if (!socket) {
      this.undialled.add(link);
      this.dialGapTimer.refresh();
    } else {
      const data = link.takeOutput();
      if (data) socket.write(data, "latin1");
      if (link.halfClose) {
        link.halfClose = false;
        socket.end();
      }
    }
  }

  /** After "no such host", only a holder whose TLS verifies the server uses the previous answer (§4.2). */
  private async lookUp(link: Link, host: string, options: LookupOptions): Promise<LookupAddress[]> {
    const mayUseStale = verifiesHost(this.tls) && this.core.hasLiveLease(now());
    try {
      return await this.resolver.lookUp(host, options, mayUseStale);
    } catch (error) {
      if (!(mayUseStale && error instanceof UnknownHostError)) throw error;
      link.dnsFailure = error.message;
      return error.previous;
    }
  }

  private maybeDialNext(): void {
    const [next] = this.undialled;
    if (next && ![...this.sockets.values()].some((socket) => socket.connecting)) this.dial(next);
  }

  private dial(link: Link): void {
    this.undialled.delete(link);
    const { tls } = this;
    const { host, port } = parseAddress(link.address)!;
    const lookup: LookupFunction = (name, options, done) => {
      link.resolving = true;
      this.lookUp(link, name, options).then(
        (answer) => {
          const found = startAfter(answer, link.failedPeer);
          link.resolving = false;
          link.peer = found[0]?.address; // Node may try no other
          if (options.all) done(null, found);
          else done(null, found[0]!.address, found[0]!.family);
        },
        (error: Error) => done(error, []),
      );
    };
    const connected = () => {
      link.handleConnected(now());
      this.turn();
    };
    const end = (error?: Error) => {
      if (link.closed) return; // a test runner may have torn down the clock since
      link.handleClosed(error, now());
      this.turn();
    };
    const lost = (error?: NodeJS.ErrnoException) => end(tls && error ? tlsError(link.address, error) : error);
    const servername = tls?.servername ?? (isIP(host) ? undefined : host);
    const socket = tls
      ? connectTls({ lookup, ...tls, servername, host, port }, connected)
      : connectTcp({ lookup, host, port }, connected);
    // As options, tls.connect ignores these. Keep-alive finds a dead peer.
    socket.once("connect", () => {
      socket.setNoDelay(true).setKeepAlive(true, 15_000);
      link.peer = socket.remoteAddress;
      link.tcpConnected = true;
      this.dialGapTimer.refresh();
    });
    this.sockets.set(link, socket);
    if (!this.busy) socket.unref();
    const read = () =>
      socket.on("data", (data: Buffer) => {
        link.handleData(data.toString("latin1"), now());
        this.turn();
      });
    // The greeting stays unread until the secret for its answer is known.
    if (this.core.secrets.hasSource) this.core.secrets.refresh().then(read, end);
    else read();
    socket.on("error", lost);
    for (const event of ["end", "close"]) {
      socket.on(event, () => {
        lost();
      });
    }
  }
}

/** A check of the caller's own may accept any name. */
export function verifiesHost(tls: ConnectionOptions | undefined): boolean {
  if (!tls || tls.checkServerIdentity) return false;
  return tls.rejectUnauthorized ?? process.env.NODE_TLS_REJECT_UNAUTHORIZED !== "0";
}

/** Tell what TLS objects to, which only other settings cure, from a network that fails. */
function tlsError(address: string, error: NodeJS.ErrnoException): Error {
  if (error.syscall || error.code === "ECONNRESET" || error.name === "AggregateError") return error;
  const plain = error.code === "ERR_SSL_WRONG_VERSION_NUMBER";
  return new HandshakeError(`${address}: ${plain ? "the server does not speak TLS" : `TLS: ${error.message}`}`);
}
