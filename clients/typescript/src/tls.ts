/**
 * Turns the client's option `tls` into the TLS options of each connection. If it is a function, it is called for each
 * connection, so that the client's certificate can be renewed (docs/reference/client-rules.md §4.4).
 */
import { X509Certificate } from "node:crypto";
import type { ConnectionOptions } from "node:tls";
import { isDeepStrictEqual } from "node:util";

import type { ClientOptions } from "./options.js";
import { Rollover } from "./rollover.js";
import { readPem, readTls } from "./settings.js";
import { Source } from "./source.js";

const NAME = "the tls function";

/** The options that a renewal changes. All others, such as `ca`, are those of the function's first result. */
type Identity = Pick<ConnectionOptions, "cert" | "key" | "pfx" | "passphrase" | "secureContext">;

export class Tls {
  /** Undefined if the options never change. */
  readonly #source: Source<ConnectionOptions> | undefined;
  /** Undefined without TLS, and until an async function has given its first result. */
  #rollover: Rollover | undefined;
  /** The identity in the function's last usable result. */
  #identity: Identity | undefined;

  constructor(tls: ClientOptions["tls"]) {
    if (typeof tls === "function") this.#source = new Source(NAME, "certificate", tls, (given) => this.store(given));
    else if (tls === true) this.#rollover = Rollover.first(readTls({}));
    else if (isOptions(tls)) this.#rollover = Rollover.first(readTls(tls));
    else if (tls !== undefined && tls !== false) throw wrongTypeError(tls);
  }

  /** Call the function, and wait briefly for it. Return undefined if there is none. */
  refresh(): Promise<void> | undefined {
    const wasRefused = this.#rollover?.isAnyAddressOnOlder ?? false; // then a slow function gets more time
    return this.#source?.refresh(wasRefused);
  }

  /** Return the options for a new connection, or undefined for plaintext. Call it after refresh. */
  pick(address: string): ConnectionOptions | undefined {
    return this.#rollover?.pick(address);
  }

  handleAccepted(options: ConnectionOptions): void {
    this.#rollover?.handleAccepted(options);
  }

  handleRefused(address: string, options: ConnectionOptions): void {
    this.#rollover?.handleRefused(address, options);
  }

  /** Take a result of the function. If it is unusable, throw and change nothing. */
  private store(given: ConnectionOptions): void {
    if (!isOptions(given)) throw new TypeError(`${NAME} must return options of node:tls`);
    const identity = readIdentity(given);
    if (this.#identity && isSameIdentity(identity, this.#identity)) return;
    if (this.#rollover) {
      checkRenewed(identity);
      const renewed = readTls({ ...this.#rollover.newer, ...identity });
      this.#rollover = this.#rollover.next(renewed);
    } else {
      this.#rollover = Rollover.first(readTls({ ...given, ...identity }));
    }
    this.#identity = identity;
  }
}

function readIdentity({ cert, key, pfx, passphrase, secureContext }: ConnectionOptions): Identity {
  return { cert: readPem(cert), key: readPem(key), pfx, passphrase, secureContext };
}

function isSameIdentity(a: Identity, b: Identity): boolean {
  // Any two contexts are deeply equal, because their contents are native.
  return a.secureContext === b.secureContext && isDeepStrictEqual(a, b);
}

/** Other objects, such as a Buffer, a URL or a SecureContext, have no options, so Node.js would trust the public CAs. */
function isOptions(value: unknown): value is ConnectionOptions {
  const tag = Object.prototype.toString.call(value);
  return (tag === "[object Object]" || tag === "[object Module]") && !("context" in (value as object));
}

/** The message names only the type, because the value may be a private key. */
function wrongTypeError(tls: unknown): TypeError {
  const type = tls === null ? "null" : typeof tls === "object" ? tls.constructor?.name : typeof tls;
  return new TypeError(
    `tls has the type ${type}, must be a boolean, options of node:tls, or a function that returns them; ` +
      "for a CA file, give { ca: readFileSync(path) }",
  );
}

/** Refuse what Node.js accepts in silence: an empty file, or a certificate that is not valid now. */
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
