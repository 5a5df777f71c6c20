/** Chooses between a renewed client certificate and the one before it (docs/reference/client-rules.md §4.4). */
import type { ConnectionOptions } from "node:tls";

/**
 * The change from older TLS options to newer ones. Both are fixed, and each renewal begins another rollover.
 *
 * A server gets the newer options first, and after each refusal the other ones. Once any server accepts a connection,
 * every address starts with the newer ones again. The older ones are kept even after a server has accepted the newer,
 * because the next node may not trust their CA yet.
 */
export class Rollover {
  readonly #older: ConnectionOptions;
  readonly #newer: ConnectionOptions;
  /** Each address alternates by itself. They are tried in turn, so a shared switch would flip in step with them. */
  readonly #addressesOnOlder = new Set<string>();
  /** What a server has accepted last, at first the older options. The next rollover falls back to it. */
  #lastAccepted: ConnectionOptions;

  /** Before the first renewal, there is nothing else to choose. */
  static first(options: ConnectionOptions): Rollover {
    return new Rollover(options, options);
  }

  private constructor(older: ConnectionOptions, newer: ConnectionOptions) {
    this.#older = older;
    this.#newer = newer;
    this.#lastAccepted = older;
  }

  /** Return the rollover that replaces this one. */
  next(renewed: ConnectionOptions): Rollover {
    return new Rollover(this.#lastAccepted, renewed);
  }

  get newer(): ConnectionOptions {
    return this.#newer;
  }

  get isAnyAddressOnOlder(): boolean {
    return this.#addressesOnOlder.size > 0;
  }

  pick(address: string): ConnectionOptions {
    return this.#addressesOnOlder.has(address) ? this.#older : this.#newer;
  }

  handleAccepted(options: ConnectionOptions): void {
    if (options !== this.#newer && this.isAnyAddressOnOlder) {
      const message = "the server refuses the new client certificate; using the last accepted one";
      process.emitWarning(message, "TicketingWarning");
    }
    this.#lastAccepted = options;
    this.#addressesOnOlder.clear();
  }

  handleRefused(address: string, options: ConnectionOptions): void {
    if (options === this.#newer) this.#addressesOnOlder.add(address);
    else this.#addressesOnOlder.delete(address);
  }
}
