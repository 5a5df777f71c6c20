/**
 * Chooses the TLS options of each connection, so that the client's certificate can be renewed
 * (docs/reference/client-rules.md §4.4).
 *
 * A server that refuses the latest options gets the last accepted ones, and then both in turn. That is tracked for each
 * address: with two addresses and one switch, each would always get the same.
 */
import { X509Certificate } from "node:crypto";
import type { ConnectionOptions } from "node:tls";
import { isDeepStrictEqual } from "node:util";

import type { ClientOptions } from "./options.js";
import { readPem, readTls } from "./settings.js";
import { Source } from "./source.js";

const NAME = "the tls function";

/** The options that a renewal changes. All others, such as `ca`, are those of the function's first result. */
type Identity = Pick<ConnectionOptions, "cert" | "key" | "pfx" | "passphrase" | "secureContext">;

export class Tls {
  /** Undefined if the options never change. */
  readonly #source: Source<ConnectionOptions> | undefined;
  /** Undefined without TLS, and until an async function has given its first result. */
  #latest: ConnectionOptions | undefined;
  /** What #latest was built from. */
  #identity: Identity | undefined;
  /** The first options, until a server has accepted others. */
  #accepted: ConnectionOptions | undefined;
  /** What was accepted before #latest was read: one node may accept what the next refuses. */
  #fallback: ConnectionOptions | undefined;
  /** The addresses that get #fallback next. */
  readonly #refusedLatest = new Set<string>();

  constructor(tls: ClientOptions["tls"]) {
    if (typeof tls === "function") this.#source = new Source(NAME, "certificate", tls, (given) => this.store(given));
    else if (tls === true || isOptions(tls)) this.#latest = this.#fallback = readTls(tls === true ? {} : tls);
    else if (tls !== undefined && tls !== false) throw wrongTypeError(tls);
  }

  /** Call the function, and wait briefly for it. Return undefined if there is none. */
  refresh(): Promise<void> | undefined {
    return this.#source?.refresh(this.#refusedLatest.size > 0);
  }

  /** Return the options for a new connection, or undefined for plaintext. Call it after refresh. */
  pick(address: string): ConnectionOptions | undefined {
    return this.#refusedLatest.has(address) ? this.#fallback : this.#latest;
  }

  handleAccepted(options: ConnectionOptions): void {
    if (options !== this.#latest && this.#refusedLatest.size > 0) {
      const message = "the server refuses the new client certificate; using the last accepted one";
      process.emitWarning(message, "TicketingWarning");
    }
    this.#accepted = options;
    this.#refusedLatest.clear();
  }

  handleRefused(address: string, options: ConnectionOptions): void {
    if (options === this.#latest) this.#refusedLatest.add(address);
    else this.#refusedLatest.delete(address);
  }

  private store(given: ConnectionOptions): void {
    if (!isOptions(given)) throw new TypeError(`${NAME} must return options of node:tls`);
    const { cert, key, pfx, passphrase, secureContext } = given;
    const identity = { cert: readPem(cert), key: readPem(key), pfx, passphrase, secureContext };
    const last = this.#identity;
    if (last) {
      // Any two contexts are deeply equal, because their contents are native.
      if (secureContext === last.secureContext && isDeepStrictEqual(identity, last)) return;
      checkRenewed(identity);
    }
    this.#latest = readTls({ ...(this.#latest ?? given), ...identity });
    this.#identity = identity;
    this.#accepted ??= this.#latest;
    this.#fallback = this.#accepted;
    this.#refusedLatest.clear();
  }
}

/** Other objects, such as a Buffer, a URL or a SecureContext, have none of the options, and would mean the public CAs. */
function isOptions(value: unknown): value is ConnectionOptions {
  return Object.prototype.toString.call(value) === "[object Object]" && !("context" in (value as object));
}

/** The message names only the type, because the value may be a private key. */
function wrongTypeError(tls: unknown): TypeError {
  const type = tls === null ? "null" : typeof tls === "object" ? tls.constructor?.name : typeof tls;
  return new TypeError(
    `tls has the type ${type}, must be a boolean, options of node:tls, or a function that returns them; ` +
      "for a CA file, give { ca: readFileSync(path) }",
  );
}

/** Throw for what Node.js would take without an error: an empty file, or a certificate that is not valid now. */
function checkRenewed({ cert, key, pfx, secureContext }: Identity): void {
  if (pfx?.length || secureContext) return;
  if (!cert?.length || !key?.length) throw new TypeError(`${NAME} gives no certificate or no key`);
  for (const chain of [cert].flat()) {
    const { validFrom, validTo } = new X509Certificate(chain);
    if (Date.now() < Date.parse(validFrom) || Date.now() > Date.parse(validTo)) {
      throw new RangeError(`${NAME} gives a certificate that is valid only from ${validFrom} to ${validTo}`);
    }
  }
}
