/**
 * Chooses the secret of each connection (docs/reference/client-rules.md §4.1).
 *
 * A *source* (a file or function) is read again for each connection, so that secrets can rotate. After a rejection, the
 * next connection tries the other of two: the current secret, and the one that a server accepted last.
 */
import { closeSync, createReadStream, openSync, readSync, statSync } from "node:fs";
import { stat } from "node:fs/promises";
import { resolve } from "node:path";
import { fileURLToPath } from "node:url";

import type { ClientOptions } from "./options.js";
import { readSecret } from "./settings.js";
import { Source } from "./source.js";

/** Bytes. The server has the same limit. */
export const MAX_SECRET_FILE = 64 << 10;

export class Secrets {
  /** Undefined if the secret never changes. */
  readonly #source: Source<unknown> | undefined;
  /** Names the source in messages. */
  readonly #name: string = "the secret function";
  /** Undefined if the client has no secret, or an async function has not returned one yet. */
  #secret: Buffer | undefined;
  /** The secret that a server accepted last. */
  #accepted: Buffer | undefined;
  /** Rejections since the secret last changed or was accepted. */
  #rejects = 0;

  constructor({ secret, secretFile }: ClientOptions = {}) {
    const store = (given: unknown) => this.store(given);
    if (secretFile !== undefined) {
      if (secret) throw new TypeError("secret and secretFile exclude each other: give only one");
      // The program may change its directory.
      const path = typeof secretFile === "string" ? resolve(secretFile) : fileURLToPath(secretFile);
      this.#name = `secretFile ${JSON.stringify(path)}`;
      if (statSync(path).isFile()) {
        this.#source = new Source<unknown>(this.#name, "secret", () => readAgain(path), store, readFirst(path));
      } else {
        store(readFirst(path)); // a pipe can be read only once
      }
    } else if (typeof secret === "function") {
      this.#source = new Source<unknown>(this.#name, "secret", secret, store);
    } else {
      this.#secret = readSecret(secret);
    }
  }

  get hasSource(): boolean {
    return this.#source !== undefined;
  }

  get hasSecret(): boolean {
    return this.hasSource || this.#secret !== undefined;
  }

  /** Read the source, and wait briefly for it. A slow read serves a later connection. Reject if there is no secret. */
  refresh(): Promise<void> {
    return this.#source!.refresh(this.#rejects > 0);
  }

  /** Return the secret for a new connection. */
  pick(): Buffer | undefined {
    return this.#rejects % 2 === 1 && this.#accepted ? this.#accepted : this.#secret;
  }

  handleAccepted(secret: Buffer | undefined): void {
    if (!secret) return;
    this.#accepted = secret;
    this.#rejects = 0;
  }

  handleRejected(secret: Buffer | undefined): void {
    if (secret && this.pick()?.equals(secret)) this.#rejects++; // otherwise pick has already switched
  }

  private store(given: unknown): void {
    const secret = readSecret(given);
    if (!secret) throw new TypeError(`${this.#name} gives no secret`);
    if (!this.#secret?.equals(secret)) this.#rejects = 0;
    this.#secret = secret;
  }
}

function checkSize(path: string, data: Buffer): Buffer {
  if (data.length > MAX_SECRET_FILE)
    throw new TypeError(`secretFile ${JSON.stringify(path)} is larger than ${MAX_SECRET_FILE} bytes`);
  return data;
}

function readFirst(path: string): Buffer {
  const data = Buffer.alloc(MAX_SECRET_FILE + 1);
  const fd = openSync(path, "r");
  try {
    for (let size = 0; ;) {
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
  for await (const chunk of createReadStream(path, { end: MAX_SECRET_FILE })) chunks.push(chunk as Buffer);
  return checkSize(path, Buffer.concat(chunks));
}
