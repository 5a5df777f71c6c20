/** Reads a client's settings from the variables of the commands (docs/reference/client-rules.md §4.5). */
import { createPrivateKey, X509Certificate } from "node:crypto";
import { readFileSync, type Stats, statSync } from "node:fs";
import { readFile, stat } from "node:fs/promises";
import { isAbsolute, resolve } from "node:path";
import { createSecureContext } from "node:tls";

import type { ClientOptions, FromEnvOptions } from "./options.js";
import { MAX_SECRET_FILE } from "./secrets.js";
import { readAddresses, readPem, readSecret, splitPem } from "./settings.js";

type Env = NonNullable<FromEnvOptions["env"]>;

const ADDR = "TICKETING_ADDR";
const SECRET = "AUTH_SECRET";
const SECRET_FILE = "AUTH_SECRET_FILE";
const CA = "TICKETING_TLS_CA";
const CERT = "TICKETING_TLS_CERT";
const KEY = "TICKETING_TLS_KEY";

/** Bytes. The commands have the same limit. */
const MAX_PEM = 1 << 20;

/** Return the arguments of `new Client`. */
export function readEnv(options: FromEnvOptions): [string[], ClientOptions] {
  checkOptions(options);
  const env = options.env ?? process.env;
  return [addressesOf(env), { secret: secretOf(env), tls: tlsOf(env), name: options.name }];
}

/** Refuse what would otherwise be ignored in favour of the process's variables, which may name another cluster. */
function checkOptions(options: FromEnvOptions): void {
  const advice = "fromEnv takes only { env, name }; for an address, a secret or TLS, set variables or use new Client";
  if (typeof options !== "object" || options === null) throw new TypeError(advice);
  for (const name in options) {
    if (name !== "env" && name !== "name") throw new TypeError(`unknown option ${JSON.stringify(name)}: ${advice}`);
  }
}

function addressesOf(env: Env): string[] {
  const list = trimValue(variableOf(env, ADDR) ?? "");
  if (!list) {
    const advice = "set it to the server or the cluster that all hosts share, as host:port,host:port,...";
    throw new TypeError(`${ADDR} is not set, or empty: ${advice}; 127.0.0.1:5225 is only for one machine`);
  }
  return blame(ADDR, "host:port, or a comma-separated list without duplicates", () => readAddresses(list));
}

function secretOf(env: Env): ClientOptions["secret"] {
  const secret = variableOf(env, SECRET);
  const file = fileOf(env, SECRET_FILE, MAX_SECRET_FILE);
  if (secret !== undefined && file) {
    const advice = `if ${SECRET} belongs to your application, pass env: { ...process.env, ${SECRET}: undefined }`;
    throw new TypeError(`${SECRET} and ${SECRET_FILE} are both set: use only one; ${advice}`);
  }
  if (secret !== undefined) return blame(SECRET, "a secret, or unset", () => checkSecret(secret));
  if (!file) return undefined;
  const check = (data: Buffer) => blame(SECRET_FILE, "the path of a file of secrets", () => checkSecret(data));
  return follow(check(file.readSync()), async () => check(await file.read()));
}

function checkSecret<T>(secret: T): T {
  if (!readSecret(secret)) throw new TypeError("it is empty");
  return secret;
}

function tlsOf(env: Env): ClientOptions["tls"] {
  const [ca, cert, key] = [CA, CERT, KEY].map((variable) => fileOf(env, variable, MAX_PEM));
  if (Boolean(cert) !== Boolean(key)) {
    throw new TypeError(`${CERT} and ${KEY} must be set together: one of them is missing`);
  }
  if (cert && !ca) throw new TypeError(`${CERT} is set without ${CA}, which turns TLS on`);
  if (!ca) return undefined;
  const trust = {
    ca: checkCa(ca.readSync()),
    allowPartialTrustChain: true, // the CA may be an intermediate
    rejectUnauthorized: true, // whatever NODE_TLS_REJECT_UNAUTHORIZED says
  };
  if (!cert || !key) return trust;
  const first = checkPair(cert.readSync(), key.readSync());
  blame(CERT, "the path of a certificate chain that Node.js can use", () => createSecureContext(first));
  return follow({ ...trust, ...first }, async () => checkPair(await cert.read(), await key.read()));
}

/** Node.js takes a file without a certificate, and for an empty one it trusts the public CAs. */
function checkCa(file: Buffer): Buffer {
  if ([splitPem(readPem(file)) ?? []].flat().some(isCertificate)) return file;
  throw new TypeError(`${CA}: no certificate in it; must be the path of a PEM certificate file`);
}

function isCertificate(block: string | Buffer): boolean {
  try {
    new X509Certificate(block);
    return true;
  } catch {
    return false;
  }
}

/** Node.js takes an empty file, or a key of another type, and then presents no certificate. */
function checkPair(certFile: Buffer, keyFile: Buffer): { cert: Buffer; key: Buffer } {
  const [cert, key] = [readPem(certFile), readPem(keyFile)];
  const [leafBlock, keyBlock] = [parsable(cert, "CERTIFICATE"), parsable(key, "PRIVATE KEY")];
  const leaf = blame(CERT, "the path of a PEM certificate file", () => new X509Certificate(leafBlock));
  const own = blame(KEY, "the path of an unencrypted PEM key", () => createPrivateKey(keyBlock));
  if (!leaf.checkPrivateKey(own)) throw new TypeError(`${KEY}: the key does not match the certificate of ${CERT}`);
  return { cert, key };
}

/** Deno gets the first block of a kind, because it fails on more, even on the blank line that `readPem` adds. */
function parsable(file: Buffer, kind: string): Buffer | string {
  if (!("Deno" in globalThis)) return file;
  const text = String(file);
  const block = new RegExp(`^-----BEGIN ([A-Z0-9 ]*${kind})-----.*?^-----END \\1-----(?=[ \\t]*$)`, "ms");
  return block.exec(text)?.[0] ?? text;
}

/** Return a source that gives `first` at once, so that the client begins with a value, and later blocks nothing. */
function follow<T>(first: T, readAgain: () => Promise<T>): () => T | Promise<T> {
  const unread = [first];
  return () => unread.pop() ?? readAgain();
}

/** Run a check, and name the variable in its error. */
function blame<T>(variable: string, allowed: string, check: () => T): T {
  try {
    return check();
  } catch (error) {
    throw new TypeError(`${variable}: ${(error as Error).message}; must be ${allowed}`);
  }
}

function variableOf(env: Env, variable: string): string | undefined {
  const value = env[variable];
  if (value === undefined || typeof value === "string") return value;
  throw new TypeError(`${variable} in the option env must be a string or undefined`);
}

/** Drop white space and one pair of quotes, which some readers of environment files leave in a value. */
function trimValue(value: string): string {
  return value
    .trim()
    .replace(/^(["'])(.*)\1$/s, "$2")
    .trim();
}

function fileOf(env: Env, variable: string, maxBytes: number): EnvFile | undefined {
  const value = variableOf(env, variable);
  if (value === undefined) return undefined;
  const path = trimValue(value);
  if (!path) throw new TypeError(`${variable} is empty: set it to the path of a file, or leave it unset`);
  return new EnvFile(variable, absolute(path), maxBytes);
}

/** Like `resolve`, but keep "..", which on Unix leads elsewhere after a symbolic link. */
function absolute(path: string): string {
  if (process.platform === "win32") return resolve(path);
  return isAbsolute(path) ? path : `${process.cwd()}/${path}`;
}

/** A file that a variable names. Errors never show the path, because a secret may stand in its place. */
class EnvFile {
  constructor(
    private readonly variable: string,
    private readonly path: string,
    private readonly maxBytes: number,
  ) {}

  readSync(): Buffer {
    try {
      this.check(statSync(this.path));
      return readFileSync(this.path);
    } catch (error) {
      throw this.withoutPath(error);
    }
  }

  async read(): Promise<Buffer> {
    try {
      this.check(await stat(this.path));
      return await readFile(this.path);
    } catch (error) {
      throw this.withoutPath(error);
    }
  }

  private check(stats: Stats): void {
    if (!stats.isFile()) throw new UnfitFileError("not a regular file");
    if (stats.size > this.maxBytes) throw new UnfitFileError(`larger than ${this.maxBytes} bytes`);
  }

  private withoutPath(error: unknown): TypeError {
    const { code, name } = error as NodeJS.ErrnoException;
    const why = error instanceof UnfitFileError ? error.message : `cannot read the file (${code ?? name})`;
    return new TypeError(`${this.variable}: ${why}; must be the path of a readable file`);
  }
}

class UnfitFileError extends Error {}
