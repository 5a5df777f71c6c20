/** Blocked event loops, slow name servers, CommonJS, and settings as people write them. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import dns from "node:dns";
import { once } from "node:events";
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { type AddressInfo, Socket } from "node:net";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { createServer, TLSSocket } from "node:tls";

import { Client } from "../src/index.js";
import { newHello, readSecret } from "../src/settings.js";
import { root, startServer } from "./server.js";

const server = await startServer({ MAX_HOLD: "1h" });
const client = new Client(server.address);

after(async () => {
  await client.close();
  await server.stop();
});

test("the id is read from the kernel at the first connection, so no snapshot contains it", async (t) => {
  const open = t.mock.method(fs, "openSync");
  syncBuiltinESMExports();
  t.after(() => {
    open.mock.restore();
    syncBuiltinESMExports();
  });
  const reads = () => open.mock.calls.filter((call) => call.arguments[0] === "/dev/urandom").length;
  await using fresh = new Client(server.address);
  assert.equal(reads(), 0);
  await fresh.hold("id", () => {});
  await fresh.hold("id", { name: "renamed" }, () => {});
  assert.equal(reads(), 1);

  open.mock.mockImplementation(() => assert.fail("the file cannot be read"));
  assert.notEqual(newHello()(), newHello()());
});

test("clones of a machine get different ids from the same random bytes", async (t) => {
  const read = t.mock.method(fs, "readSync", (_file: number, bytes: Buffer) => bytes.fill(7).length);
  syncBuiltinESMExports();
  t.after(() => {
    read.mock.restore();
    syncBuiltinESMExports();
  });
  const first = newHello()();
  await sleep(1);
  assert.notEqual(newHello()(), first);
  assert.equal(read.mock.callCount(), 2);
});

test("a leader resigns when its signal is aborted", async () => {
  const stop = new AbortController();
  const leading = client.lead("resigns", { signal: stop.signal }, (ticket) => {
    stop.abort(new Error("shutdown"));
    assert.equal(ticket.held, false);
    ticket.signal.throwIfAborted();
  });
  await assert.rejects(leading, /shutdown/);
  await client.hold("resigns", { waitMs: 0 }, () => {});
});

test("a look-up may take longer than a connection", async (t) => {
  t.mock.method(dns, "lookup", (host: string, _: unknown, done: (...args: unknown[]) => void) => {
    if (host === "slow.test") setTimeout(done, 2200, null, [{ address: "127.0.0.1", family: 4 }]).unref();
  });
  const slow = new Client([server.address.replace("127.0.0.1", "slow.test"), "silent.test:1"]);
  await assert.rejects(slow.acquire("dns", { budgetMs: 0, waitMs: 1000 }), /DNS/);
  await slow.hold("dns", () => {});
  await slow.close();
});

test("TLS names the server and sends without delay", async (t) => {
  const noDelay = t.mock.method(Socket.prototype, "setNoDelay");
  const names: string[] = [];
  const listener = createServer({
    SNICallback(name, done) {
      names.push(name);
      done(new Error("no certificate"));
    },
  });
  await once(listener.listen(0, "127.0.0.1"), "listening");
  const secure = new Client(`localhost:${(listener.address() as AddressInfo).port}`, { tls: true });
  const refused = assert.rejects(secure.acquire("k", { budgetMs: 0 }));
  await once(listener, "tlsClientError");
  await Promise.all([secure.close(), refused, listener.close()]);
  assert.equal(names[0], "localhost");
  assert.ok(noDelay.mock.calls.some((call) => call.this instanceof TLSSocket && call.arguments[0]));
});

test("the package loads from CommonJS", () => {
  const flags = ["--no-require-module"]; // as in Jest, which has a loader of its own
  const script = `new (require("ticketing-client").Client)("${server.address}").hold("cjs", (t) => console.log(t.key))`;
  const cwd = new URL("clients/typescript", root);
  assert.equal(execFileSync(process.execPath, [...flags, "-e", script], { cwd, encoding: "utf8" }), "cjs\n");
});

test("wrong options are named", async () => {
  for (const wrong of [
    { keep: 10 },
    { wait_ms: 0 },
    { laeseMs: 1 },
    { name: 2 },
    { extend: "no" },
    { signal: {} },
  ] as object[]) {
    await assert.rejects(client.acquire("k", { budgetMs: 0, ...wrong }), new RegExp(Object.keys(wrong)[0]!));
  }
});

test("every call refuses an unknown option, and takes no lock", async () => {
  const begun = () => assert.fail("the work has begun");
  const wrong = { holders: 4 } as object;
  const calls = [
    () => client.hold("k", wrong, begun),
    () => client.tryHold("k", wrong, begun),
    () => client.lead("k", wrong, begun),
    () => client.candidate("k", wrong, begun),
    () => client.acquire("k", { budgetMs: 0, ...wrong }),
    () => client.acquireSet(["k"], { budgetMs: 0, ...wrong }),
    () => new Client(server.address, wrong),
  ];
  for (const call of calls) {
    await assert.rejects(
      async () => call(),
      /InvalidInputError: unknown option holders: the options are \w+/,
      `${call}`,
    );
  }
  await assert.rejects(client.hold("k", { limt: 4 } as object, begun), /unknown option limt/);
  await assert.rejects(client.hold("k", { limits: 4 } as object, begun), /did you mean limit\?/);
  await assert.rejects(client.acquire("k", { budgetMs: 0, ...{ keepMs: 1 } }), /unknown option keepMs/);
  assert.equal((await client.inspect("k")).holders, 0);
});

test("hold names its holder", async () => {
  const names = await client.hold("k", { name: "job 7" }, async () => (await client.inspect("k")).names);
  assert.deepEqual(names, ["job 7"]);
});

test("a set has one ticket", async () => {
  assert.deepEqual(await client.hold(["to", "from"], (ticket) => ticket.keys), ["from", "to"]);
  const set = await client.acquireSet(["to", "from"], { budgetMs: 0, waitMs: 0 });
  await client.release(["to", "from"], set.token);
});

test("a secret file in any encoding", () => {
  const text = "\ufeff#\r\n# production\r\nhush\r\nold";
  for (const file of [text.slice(1), text, Buffer.from(text, "utf16le"), Buffer.from(text, "utf16le").swap16()]) {
    assert.deepEqual(readSecret(file), Buffer.from("hush"));
  }
  for (const raw of [Buffer.from("h\0i\0"), Buffer.from("\xff\xfehi", "latin1")]) {
    assert.deepEqual(readSecret(raw), raw);
  }
  assert.throws(() => readSecret("#\n# production\n"), /comments/);
});
