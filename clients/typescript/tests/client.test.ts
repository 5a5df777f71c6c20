/** The client with a real server. What a server does wrong is tested by the conformance kit (driver.ts). */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect, promisify } from "node:util";

import { now } from "../src/clock.js";
import {
  ABOVE_MAX_HOLD,
  cancelFrame,
  encodeToken,
  extendFrame,
  KEEP,
  NO_TOKEN,
  RENEW,
  releaseFrame,
} from "../src/codec.js";
import {
  Client,
  ClientClosedError,
  HandshakeError,
  IndeterminateError,
  InsufficientLeaseError,
  InvalidInputError,
  LeaseExpiredError,
  NoExtensionsError,
  NotHeldError,
  ReleaseError,
  Ticket,
  WaitTimeoutError,
} from "../src/index.js";
import { checkHold } from "../src/inputs.js";
import type { Session } from "../src/session.js";
import { IMMEDIATE_TIMEOUT, Lease } from "../src/state.js";
import { connect, newCore } from "./sans-io.js";
import { conclusive, program, root, startServer } from "./server.js";

let server: Awaited<ReturnType<typeof startServer>>;
let client: Client;
/** A server that extends no lease, and its client. */
let plainServer: typeof server;
let plain: Client;

before(async () => {
  server = await startServer();
  client = new Client(server.address);
  plainServer = await startServer({ MAX_HOLD: "0s" });
  plain = new Client(plainServer.address);
});

after(async () => {
  await Promise.all([client.close(), plain.close()]);
  await Promise.all([server.stop(), plainServer.stop()]);
});

test("one holder at a time", async () => {
  let inside = 0;
  const tokens: bigint[] = [];
  const work = () =>
    client.hold("one-holder", async (ticket) => {
      assert.equal(++inside, 1);
      tokens.push(ticket.token);
      await sleep(0);
      inside--;
    });
  await Promise.all(Array.from({ length: 100 }, work));
  assert.equal(tokens.length, 100);
  assert.ok(tokens.every((token, i) => i === 0 || token > tokens[i - 1]!));
});

test("hold returns what the work returns, and throws what it throws", async () => {
  assert.equal(await client.hold("result", () => 7), 7);
  const failing = client.hold("result", () => Promise.reject(new RangeError("mine")));
  await assert.rejects(failing, RangeError);
  await (await client.acquire("result", { budgetMs: 0, waitMs: 0 })).release(); // hold has released the key
});

test("a lease that ends within the work", async () => {
  let reason: unknown;
  const work = async () => {
    await using ticket = await client.acquire("short", { budgetMs: 0, leaseMs: 3000 });
    await sleep(60_000, undefined, { signal: ticket.signal }).catch(() => {});
    reason = ticket.signal.reason;
    assert.ok(!ticket.held);
    assert.equal(ticket.remainingMs, 0);
    await (await client.acquire("short", { budgetMs: 0 })).release(); // the server's lease began a little later
  };
  let error: unknown;
  do error = await work().catch((error: unknown) => error);
  while (error instanceof InsufficientLeaseError); // the machine stalled for the whole lease
  assert.ok(error instanceof ReleaseError && error.cause instanceof NotHeldError, String(error));
  assert.ok(reason instanceof LeaseExpiredError);
});

test("await using", async () => {
  {
    await using ticket = await client.acquire("using", { budgetMs: 0 });
    assert.ok(ticket.held);
    await assert.rejects(client.acquire("using", { budgetMs: 0, waitMs: 0 }), WaitTimeoutError);
  }
  await (await client.acquire("using", { budgetMs: 0, waitMs: 0 })).release();
});

test("an aborted signal ends the waiting", async () => {
  const holder = await client.acquire("aborted", { budgetMs: 0 });
  const waiting = client.acquire("aborted", { budgetMs: 0, signal: AbortSignal.timeout(100) });
  await assert.rejects(waiting, { name: "TimeoutError" });
  await assert.rejects(client.acquire("k", { budgetMs: 0, signal: AbortSignal.abort() }), { name: "AbortError" });
  await holder.release();
  await (await client.acquire("aborted", { budgetMs: 0, waitMs: 20_000 })).release();
});

test("aborted at any moment: no grant is lost, which would lock its key for 100 s", async () => {
  const keys = ["any-0", "any-1", "any-2", "any-3", "any-4"];
  for (let round = 0; round < 20; round++) {
    const work = Array.from({ length: 25 }, (_, i) => {
      const signal = AbortSignal.timeout(Math.ceil(Math.random() * 10));
      return client.hold(keys[i % 5]!, { leaseMs: 100_000, signal }, () => sleep(Math.random()));
    });
    await Promise.allSettled(work);
  }
  for (const key of keys) await (await client.acquire(key, { budgetMs: 0, waitMs: 20_000 })).release();
});

test("inputs", async () => {
  await assert.rejects(client.acquire("k", { budgetMs: 31_000 }), InvalidInputError);
  await assert.rejects(client.acquire("k", { budgetMs: 0, waitMs: Number.NaN }), InvalidInputError);
  await assert.rejects(client.acquire("k", {} as { budgetMs: number }), /budgetMs is undefined/);
  await assert.rejects(client.release("k", 1 as unknown as bigint), InvalidInputError);
  assert.throws(() => new Client("localhost"), /not host:port/);
  assert.throws(() => new Client([]), TypeError);
  assert.throws(() => new Client("127.0.0.1:1", { tls: { cert: "x", key: "x" } }));
  const keepMs = 87_600 * 3_600_000; // the longest MAX_HOLD
  checkHold({ keepMs });
  for (const wrong of [keepMs + 1, -1]) assert.throws(() => checkHold({ keepMs: wrong }), InvalidInputError);
  const begun = () => assert.fail("the work has begun");
  await assert.rejects(client.hold("a b", begun), /contains a space/);
  await assert.rejects(client.acquireSet("ab" as never, { budgetMs: 0 }), /must be an array/);
  await assert.rejects(client.hold(["a", "a"], begun), /each once/);
});

test("TLS asks for a certificate of a known authority", async (t) => {
  const certs = mkdtempSync(`${tmpdir()}/certs-`);
  t.after(() => {
    rmSync(certs, { recursive: true });
  });
  await promisify(execFile)(program, ["certs", "--dir", certs, "--server=own=127.0.0.1"]);
  const own = `${certs}/own-server`;
  const secure = await startServer({ TLS_CERT_FILE: `${own}.crt`, TLS_KEY_FILE: `${own}.key` });
  t.after(() => secure.stop());
  await using other = new Client(secure.address, { tls: true });
  await assert.rejects(other.acquire("k", { budgetMs: 0 }), HandshakeError);
});

test("a secret is not printed", () => {
  const secret = "do-not-print-me";
  assert.ok(!inspect(new Client("127.0.0.1:1", { secret }), { depth: 9, showHidden: true }).includes(secret));
});

test("close ends calls", async () => {
  const other = new Client(server.address);
  await other.acquire("closed", { budgetMs: 0 });
  const waiting = other.acquire("closed", { budgetMs: 0 });
  const ended = assert.rejects(waiting, /the client was closed/);
  await other.close();
  await ended;
  await assert.rejects(other.acquire("closed", { budgetMs: 0 }), ClientClosedError);
});

test("a lease is extended", async (t) => {
  const extending = await startServer({ MAX_HOLD: "1h" });
  t.after(() => extending.stop());
  const [one, other] = [new Client(extending.address), new Client(extending.address)];
  const refused = () => assert.rejects(other.acquire("long", { budgetMs: 0, waitMs: 0 }), WaitTimeoutError);
  assert.equal(await one.maxHoldMs(), 3_600_000);
  await one.hold("long", { leaseMs: 15_000 }, async (ticket) => {
    for (let i = 0; i < 34; i++) {
      await sleep(500);
      assert.ok(ticket.held && !ticket.signal.aborted);
      await refused();
    }
  });
  await (await other.acquire("long", { budgetMs: 0, waitMs: 0 })).release();
  await one.hold("long", { keepMs: 10_000 }, () => {});
  await refused();
  await (await other.acquire("long", { budgetMs: 0 })).release();
  await Promise.all([one.close(), other.close()]);
});

test("without MAX_HOLD", async () => {
  assert.equal(await plain.maxHoldMs(), 0);
  await assert.rejects(plain.acquire("long", { budgetMs: 0, extend: true }), NoExtensionsError);
  const begun = () => assert.fail("the work has begun");
  await assert.rejects(plain.hold("long", begun), NoExtensionsError);
  await using ticket = await plain.acquire("long", { budgetMs: 0, leaseMs: 250_000 });
  await assert.rejects(ticket.keep(100_000), /NoExtensionsError.*MAX_HOLD/); // although the lease would cover it
});

test("one leader", async () => {
  const leads: bigint[] = [];
  const result = await plain.lead("leader", { leaseMs: 3000 }, async (ticket) => {
    assert.ok(ticket.remainingMs <= 2700); // leadership ends before the lease expires
    leads.push(ticket.token);
    if (leads.length === 1) await sleep(60_000, undefined, { signal: ticket.signal });
    return "done";
  });
  assert.equal(result, "done");
  assert.ok(leads.length >= 2); // the first lead lasted for one lease
  const holder = await client.acquire("leader", { budgetMs: 0 });
  const candidate = client.lead("leader", { signal: AbortSignal.timeout(100) }, () => {});
  await assert.rejects(candidate, { name: "TimeoutError" });
  await holder.release();
  await using refused = new Client(server.address, { secret: "the server has none" });
  const vain = refused.lead("leader", { signal: AbortSignal.timeout(20_000) }, () => {});
  await assert.rejects(vain, HandshakeError); // waiting does not cure it
});

test("a lead that is extended ends before the lease", () => {
  const core = newCore("a:1");
  const lease = new Lease("k", encodeToken(7n), 10, 0);
  core.applyExpiryMargin(lease);
  assert.equal(lease.expiry, 9500);
  core.startRenewing(lease, 3600);
  const session = connect(core, 4000);
  assert.equal(session.takeOutput(), extendFrame(encodeToken(7n), 10, 1, RENEW, "k"));
  session.handleData(`K${encodeToken(7n)}k\n`, 5000);
  assert.equal(lease.expiry, 13_500);
});

test("an unanswered renewal is not resent behind a keep", () => {
  const core = newCore("a:1");
  const token = encodeToken(7n);
  const lease = new Lease("k", token, 30, 0);
  core.startRenewing(lease, 3600);
  const silent = connect(core, 10_000);
  assert.equal(silent.takeOutput(), extendFrame(token, 30, 1, RENEW, "k"));
  core.pauseRenewals(lease);
  core.extend(lease, 600, 11_000);
  silent.handleClosed(undefined, 11_000);
  assert.equal(connect(core, 12_000).takeOutput(), extendFrame(token, 600, 1, KEEP, "k"));
});

test("the late answer to an extension is not taken for that to the release", () => {
  const core = newCore("a:1");
  const token = encodeToken(7n);
  const lease = new Lease("k", token, 30, 0);
  core.startRenewing(lease, 3600);
  const session = connect(core, 10_000);
  core.forget(lease);
  const release = core.release("k", token, 30_000, false, 10_500);
  core.advance(10_500);
  core.advance(11_000); // the ping behind the extension is unanswered, so that is overdue
  session.handleData(`K${token}k\n`, 11_200);
  assert.ok(!release.completed);
  session.handleData(`R${token}k\n`, 11_300);
  assert.ok(release.completed && !release.error);
});

test("keep: a late host finds the key locked, up to MAX_HOLD", async (t) => {
  const asked: number[] = [];
  const answerKeep = (header: string) => {
    const token = header.slice(0, 8);
    const seconds = Buffer.from(header, "latin1").readUInt32BE(8);
    if (!asked.includes(seconds)) asked.push(seconds);
    const isTooLate = seconds === asked[0];
    return isTooLate ? `F${token}K${String.fromCharCode(ABOVE_MAX_HOLD)}k\n` : `K${token}k\n`;
  };
  const scripted = createServer((socket) => {
    socket.on("error", () => {}).write("none 12345678\n");
    socket.on("data", (bytes) => {
      // The frames here are a hello, a keep, and the newlines that ask for a slow greeting.
      for (const [, level, keep] of bytes.toString("latin1").matchAll(/R\xffTCKEXT([12]).*?\n|X(.{15})k\n/gs)) {
        socket.write(keep ? answerKeep(keep) : `H${encodeToken(100n)}${level}\n`, "latin1");
      }
    });
  });
  await once(scripted.listen(0, "127.0.0.1"), "listening");
  t.after(() => scripted.close());
  await using other = new Client(`127.0.0.1:${(scripted.address() as AddressInfo).port}`);

  const lease = new Lease("k", encodeToken(7n), 200, now() - 50_000); // the grant is up to 50 s old
  lease.receivedAt = now();
  const ticket = new Ticket(other, lease);
  await assert.rejects(ticket.keep(Number.NaN), InvalidInputError);
  await ticket.keep(100_000);
  assert.equal(asked.length, 2);
  assert.ok(asked[0]! > 50 && asked[1]! < asked[0]!, String(asked));

  const ended = new Ticket(other, new Lease("k", encodeToken(8n), 30, now() - 30_000));
  await assert.rejects(ended.keep(100_000), NotHeldError);
  assert.equal(asked.length, 2);
});

test("an earlier copy may have released the key, also if a later one was not executed", () => {
  const core = newCore("a:1");
  const release = core.release("k", encodeToken(7n), 30_000, false, 0);
  connect(core, 0).handleClosed(undefined, 0);
  connect(core, 1000).handleData("Enot_active\n", 1000);
  connect(core, 2000).handleData(`N${encodeToken(7n)}k\n`, 2000);
  assert.ok(release.completed && !release.error);
});

test("late grants are released for ever: the limit is for those that are on their way", () => {
  const core = newCore("a:1");
  let session: Session | undefined;
  for (let i = 1n; i < 1100n; i++) {
    core.compensate("k", encodeToken(i), 0);
    session ??= connect(core, 0);
    core.advance(0);
    session.handleData(`R${encodeToken(i)}k\n`, 0);
  }
  assert.equal(core.dropped, 0);
});

test("an attempt with wait 0 has 5 s for its answer", () => {
  const core = newCore("a:1");
  const call = core.acquire("k", true, 30, IMMEDIATE_TIMEOUT);
  connect(core, 0);
  core.advance(4999);
  assert.ok(!call.completed);
  core.advance(5000);
  assert.ok(call.error instanceof IndeterminateError);
});

test("a lease counts from before the grant, also when the answer to a later probe is read with it", () => {
  const core = newCore("a:1");
  const call = core.acquire("k", false, 10, 60_000);
  const session = connect(core, 0);
  core.advance(1000);
  assert.ok(session.takeOutput().endsWith(releaseFrame(NO_TOKEN, "k"))); // the probe
  session.handleData(`A${encodeToken(7n)}${call.id}k\nN${NO_TOKEN}k\n`, 1500);
  assert.equal(core.acceptGrant(call, 0, 1500).expiry, 10_000);
});

test("an abandoned attempt is cancelled on the connection where another caller waits", () => {
  const core = newCore("a:1");
  const abandoned = core.acquire("a", false, 10, 60_000);
  const other = core.acquire("b", false, 10, 60_000);
  const session = connect(core, 0);
  session.takeOutput();
  core.abandon(abandoned, 100);
  core.advance(100);
  assert.equal(session.takeOutput(), cancelFrame(abandoned.id, "a"));
  session.handleData(`T${abandoned.id}a\nC${abandoned.id}a\nA${encodeToken(7n)}${other.id}b\n`, 200);
  assert.equal(other.token, encodeToken(7n));
  assert.ok(!session.halfClose && !session.closed);
});

test("a client that is being closed extends no lease", () => {
  const core = newCore("a:1");
  core.close(0);
  core.startRenewing(new Lease("k", encodeToken(7n), 30, 0), 3600);
  core.advance(10_000);
  assert.ok(!core.busy);
});

/** Runs a compiled example, which ends by itself: an idle client does not keep it alive. */
async function run(example: string, address: string): Promise<string> {
  const program = readFileSync(new URL(`../examples/${example}.js`, import.meta.url), "utf8");
  const code = program.replaceAll("127.0.0.1:5225", address);
  const cwd = new URL("clients/typescript/", root);
  const { stdout, stderr } = await promisify(execFile)("node", ["--input-type=module", "--eval", code], { cwd });
  assert.equal(stderr, "");
  return stdout;
}

test("the README has the examples as they are", async (t) => {
  const extending = await startServer({ MAX_HOLD: "24h" });
  t.after(extending.stop);
  const readme = readFileSync(new URL("clients/typescript/README.md", root), "utf8");
  const want = {
    first: /^working under token \d+n\n$/,
    using: /^true \d+\n$/,
    mocking: /^$/,
    errors: /^this host writes the report\n$/,
  };
  for (const [name, output] of Object.entries(want)) {
    const text = readFileSync(new URL(`clients/typescript/examples/${name}.ts`, root), "utf8");
    assert.ok(readme.includes(`\`\`\`ts\n${text}\`\`\``), name);
    await conclusive(async () => assert.match(await run(name, extending.address), output)); // a resent release warns
  }
  assert.equal(await run("errors", extending.address), "another host is writing it, or has written it\n");
});

test("the programs of the overview run, and the cron job only once", async (t) => {
  const source = readFileSync(new URL("clients/typescript/src/index.ts", root), "utf8");
  const extending = await startServer({ MAX_HOLD: "24h" });
  t.after(extending.stop);
  const overview = source.replace(/^ \*/gm, "").replaceAll("127.0.0.1:5225", extending.address);
  const [hold, cron, election] = Array.from(overview.matchAll(/```ts(.*?)```/gs), (match) => match[1]);
  const cwd = new URL("clients/typescript/", root);
  let output = "";
  for (const code of [hold, cron, cron, election]) {
    const { stdout } = await promisify(execFile)("node", ["--input-type=module", "--eval", code!], { cwd });
    output += stdout;
  }
  assert.match(output, /^migrating under token \d+\nwriting the report\nskipped\nsending reminders\n$/);
});
