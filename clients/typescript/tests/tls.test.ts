/** Client certificates. The kit tests renewals, and the fallback to an earlier certificate. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { type ConnectionOptions, createSecureContext } from "node:tls";
import { pathToFileURL } from "node:url";
import { inspect } from "node:util";

import { Client, HandshakeError } from "../src/index.js";
import { Tls } from "../src/tls.js";
import { program, startServer } from "./server.js";

const dir = mkdtempSync(join(tmpdir(), "ticketing-"));
execFileSync(program, ["certs", `--dir=${dir}`, "--server=s=127.0.0.1", "--client=a", "--client=b"]);
const server = await startServer({
  TLS_CERT_FILE: join(dir, "s-server.crt"),
  TLS_KEY_FILE: join(dir, "s-server.key"),
  TLS_CLIENT_CA_FILE: join(dir, "clients-ca.crt"),
});
after(async () => {
  await server.stop();
  rmSync(dir, { recursive: true });
});

const use = (client: Client) => client.hold("k", () => {});

function files(name: string): ConnectionOptions {
  const read = (file: string) => readFileSync(join(dir, file), "utf8");
  return { ca: read("clients-ca.crt"), cert: read(`${name}-client.crt`), key: read(`${name}-client.key`) };
}

test("a plain or an async function gives the certificate, and printing the client shows no key", async () => {
  for (const tls of [() => files("a"), async () => files("a")]) {
    await using client = new Client(server.address, { tls });
    await use(client);
    assert.doesNotMatch(inspect(client, { depth: null, showHidden: true }), /PRIVATE/);
  }
});

test("a tls of another type is refused, and the error does not show it", () => {
  const { ca, key } = files("a");
  const secureContext = createSecureContext({ ca });
  const wrong = ["", 0, 1, null, "false", join(dir, "clients-ca.crt"), key, Buffer.from(String(ca)), [ca]];
  for (const tls of [...wrong, pathToFileURL(dir), secureContext, Promise.resolve({ ca })]) {
    const create = () => new Client(server.address, { tls: tls as never });
    assert.throws(
      create,
      { name: "TypeError", message: /^tls has the type \w+, must be a boolean, options/ },
      inspect(tls),
    );
  }
  for (const result of [Buffer.from(String(ca)), secureContext]) {
    assert.throws(() => new Client(server.address, { tls: () => result as never }), /must return options of node:tls/);
  }
});

test("every tls that the types allow is accepted, and only false and undefined mean plaintext", async () => {
  for (const tls of [false, undefined]) assert.equal(new Tls(tls).pick("a:1"), undefined);
  const inherited = Object.create({ servername: "s" }) as ConnectionOptions;
  const source = 'data:text/javascript,export const servername = "s";';
  const imported = (await import(source)) as ConnectionOptions;
  for (const tls of [true, {}, Object.create(null) as ConnectionOptions, inherited, imported, files("a")]) {
    assert.ok(new Tls(tls).pick("a:1")?.secureContext, inspect(tls));
  }
});

test("fromEnv skips a block of another format in the key's file, as Node.js does", async () => {
  const other = "-----BEGIN OPENSSH PRIVATE KEY-----\nAAAA\n-----END OPENSSH PRIVATE KEY-----\n";
  writeFileSync(join(dir, "both.key"), other + files("a").key);
  const env = {
    TICKETING_ADDR: server.address,
    TICKETING_TLS_CA: join(dir, "clients-ca.crt"),
    TICKETING_TLS_CERT: join(dir, "a-client.crt"),
    TICKETING_TLS_KEY: join(dir, "both.key"),
  };
  await using client = Client.fromEnv({ env });
  await use(client);
});

test("a function without a first result is an error, and never means plaintext", async () => {
  assert.throws(() => new Client(server.address, { tls: () => files("missing") }), /ENOENT/);
  assert.throws(() => new Client(server.address, { tls: () => undefined as never }), /must return options/);
  let name = "missing";
  await using client = new Client(server.address, { tls: async () => files(name) });
  await assert.rejects(use(client), (error) => error instanceof HandshakeError && /ENOENT/.test(error.message));
  name = "a";
  await use(client);
});

test("an option that Node.js refuses does not end the process", { timeout: 120_000 }, async (t) => {
  const tls = t.mock.fn(() => ({ ...files("a"), servername: 123 as never }));
  await using client = new Client(server.address, { tls });
  const stop = new AbortController();
  tls.mock.resetCalls();
  const call = client.acquire("k", { budgetMs: 0, waitMs: 255_000, signal: stop.signal });
  try {
    // A second dial shows that the client has survived the first.
    while (tls.mock.callCount() < 2) await sleep(5, undefined, { signal: t.signal });
  } finally {
    stop.abort();
  }
  await assert.rejects(call, { name: "AbortError" });
});

test("only a changed certificate costs a context", async () => {
  const contexts = { a: createSecureContext(files("a")), b: createSecureContext(files("b")) };
  for (const options of [files, (name: "a" | "b") => ({ secureContext: contexts[name] })]) {
    let name: "a" | "b" = "a";
    const tls = new Tls(() => options(name));
    const first = tls.pick(server.address)?.secureContext;
    await tls.refresh();
    assert.equal(tls.pick(server.address)?.secureContext, first);
    name = "b";
    await tls.refresh();
    assert.notEqual(tls.pick(server.address)?.secureContext, first);
  }
});

test("a function that hangs leaves the last certificate in use", async () => {
  let calls = 0;
  await using client = new Client(server.address, { tls: () => (calls++ ? new Promise(() => {}) : files("a")) });
  await use(client);
  assert.equal(calls, 2);
});
