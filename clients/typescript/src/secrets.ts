/**
 * Chooses the secret of each connection (docs/reference/client-rules.md §4.1).
 *
 * A *source* (a file or function) is read again for each connection, so that secrets can rotate. After a rejection, the
 * next connection tries the next candidate: each variant of the secret (without and with its byte order mark), then the
 * secret that a server accepted last.
 */
import { closeSync, createReadStream, openSync, readSync, statSync } from "node:fs";
import { stat } from "node:fs/promises";
import { resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { inspect } from "node:util";

import { now } from "./clock.js";
import { HandshakeError } from "./errors.js";
import type { ClientOptions } from "./options.js";
import { readSecret } from "./settings.js";
import { clearTimeout, setTimeout } from "./timers.js";

/** Bytes. The server has the same limit. */
const MAX_FILE = 64 << 10;
/** Milliseconds that a connection waits for the source before it uses the last secret. */
const READ_TIMEOUT = 250;
/** Replaces READ_TIMEOUT if a server has rejected the last secret, or there is none yet. */
const LONG_READ_TIMEOUT = 1000;

export class Secrets {
  /** Undefined if the secret never changes. */
  readonly #source: (() => unknown) | undefined;
  /** Names the source in messages. */
  readonly #name: string = "the secret function";
  /** The secret's variants. Empty if the client has no secret, or an async function has not returned one yet. */
  #variants: Buffer[] = [];
  /** The secret that a server accepted last. */
  #accepted: Buffer | undefined;
  /** The index of the variant to try first. */
  #first = 0;
  /** Rejections since the secret last changed or was accepted. */
  #rejects = 0;
  /** The read in flight. It resolves to its error, if any. */
  #reading: Promise<Error | undefined> | undefined;
  /** "using the last secret" was emitted, and no read has succeeded within READ_TIMEOUT since. */
  #warned = false;

  constructor({ secret, secretFile }: ClientOptions = {}) {
    if (secretFile !== undefined) {
      if (secret) throw new TypeError("secret and secretFile exclude each other: give only one");
      // The program may change its directory.
      const path = typeof secretFile === "string" ? resolve(secretFile) : fileURLToPath(secretFile);
      this.#name = `secretFile ${JSON.stringify(path)}`;
      if (statSync(path).isFile()) this.#source = () => readAgain(path); // a pipe can be read only once
      this.store(readFirst(path));
    } else if (typeof secret === "function") {
      this.#source = () => secret();
      const first = secret();
      if (typeof (first as PromiseLike<unknown> | undefined)?.then === "function") void this.read(() => first);
      else this.store(first);
    } else {
      this.#variants = readSecret(secret);
    }
  }

  get hasSource(): boolean {
    return this.#source !== undefined;
  }

  get hasSecret(): boolean {
    return this.hasSource || this.#variants.length > 0;
  }

  /** Read the source, and wait briefly for it. A slow read serves a later connection. Reject if there is no secret. */
  async refresh(): Promise<void> {
    const wait = this.#rejects > 0 || this.#variants.length === 0 ? LONG_READ_TIMEOUT : READ_TIMEOUT;
    let timer: NodeJS.Timeout | undefined;
    const slow = new Promise<Error>((done) => {
      timer = setTimeout(() => done(new Error(`${this.#name} has no result after ${wait} ms`)), wait).unref();
    });
    const error = await Promise.race([this.#reading ?? this.read(this.#source!), slow]);
    clearTimeout(timer);
    if (!error) return;
    if (this.#variants.length === 0) throw error;
    if (!this.#warned) process.emitWarning(`using the last secret: ${error.message}`, "TicketingWarning");
    this.#warned = true;
  }

  /** Return the secret for a new connection. */
  pick(): Buffer | undefined {
    const all = [...this.#variants];
    if (this.#accepted && this.indexOf(this.#accepted) < 0) all.push(this.#accepted);
    return all[(this.#first + this.#rejects) % all.length];
  }

  handleAccepted(secret: Buffer | undefined): void {
    if (!secret) return;
    this.#accepted = secret;
    this.#first = Math.max(0, this.indexOf(secret));
    this.#rejects = 0;
  }

  handleRejected(secret: Buffer | undefined): void {
    if (secret && this.pick()?.equals(secret)) this.#rejects++; // otherwise pick has already switched
  }

  private indexOf(secret: Buffer): number {
    return this.#variants.findIndex((one) => one.equals(secret));
  }

  /** Start a read. The source is called from a microtask, outside the client's code, so it may call the client. */
  private read(source: () => unknown): Promise<Error | undefined> {
    const begun = now();
    this.#reading = Promise.resolve()
      .then(source)
      .then((given) => {
        this.store(given);
        this.#warned &&= now() - begun >= READ_TIMEOUT;
        return undefined;
      })
      .catch((error: unknown) => {
        const why = error instanceof Error ? error.message : inspect(error);
        return new HandshakeError(why.startsWith(this.#name) ? why : `${this.#name} has failed: ${why}`);
      })
      .finally(() => {
        this.#reading = undefined;
      });
    return this.#reading;
  }

  private store(given: unknown): void {
    const variants = readSecret(given);
    if (!variants[0]) throw new TypeError(`${this.#name} gives no secret`);
    if (!this.#variants[0]?.equals(variants[0])) this.#first = this.#rejects = 0;
    this.#variants = variants;
  }
}

function checkSize(path: string, data: Buffer): Buffer {
  if (data.length > MAX_FILE)
    throw new TypeError(`secretFile ${JSON.stringify(path)} is larger than ${MAX_FILE} bytes`);
  return data;
}

function readFirst(path: string): Buffer {
  const data = Buffer.alloc(MAX_FILE + 1);
  const fd = openSync(path, "r");
  try {
    for (let size = 0; ; ) {
      const more = readSync(fd, data, size, data.length - size, null);
      size += more;
      if (more === 0 || size === data.length) return checkSize(path, data.subarray(0, size));
    }
  } finally {
    closeSync(fd);
  }
}

async function readAgain(path: string): Promise<Buffer> {
  if (!(await stat(path)).isFile()) throw new Error("it is no longer a regular file");
  const chunks: Buffer[] = [];
  for await (const chunk of createReadStream(path, { end: MAX_FILE })) chunks.push(chunk as Buffer);
  return checkSize(path, Buffer.concat(chunks));
}
