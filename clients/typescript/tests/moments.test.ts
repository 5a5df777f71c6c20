/** Aborts, closes and stalls at exact moments, and what they leave behind. These tests patch prototypes, so they run in turn. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { getEventListeners } from "node:events";
import { Socket } from "node:net";
import { after, type TestContext, test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { promisify } from "node:util";

import { Core } from "../src/core.js";
import { Client, ClientClosedError, IndeterminateError, InsufficientLeaseError } from "../src/index.js";
import type { Call, Kind } from "../src/state.js";
import { conclusive, root, startDeadHosts, startRelay, startServer } from "./server.js";

const server = await startServer({ MAX_HOLD: "1h" });
const [client, other] = [new Client(server.address), new Client(server.address)];
const never = () => assert.fail("the work has begun");

after(async () => {
  await Promise.all([client.close(), other.close()]);
  await server.stop();
});

/** Act once, when the client has read the successful answer to a call of this kind. */
function onAnswer(t: TestContext, kind: Kind, act: (call: Call) => void): void {
  const { complete } = Core.prototype;
  const patch = t.mock.method(Core.prototype, "complete", function (this: Core, ...args: Parameters<Core["complete"]>) {
    complete.apply(this, args);
    if (args[0].kind !== kind || args[0].error) return;
    patch.mock.restore();
    act(args[0]);
  });
}

function afterMicrotasks(count: number, act: () => void): void {
  if (count === 0) act();
  else queueMicrotask(() => afterMicrotasks(count - 1, act));
}

/** The wait is shorter than any lease here, so the key must have been released. */
const assertReleased = (key: string) => other.hold(key, { waitMs: 20_000 }, () => {});

/** Return the end of a promise that needs no timer and no I/O. */
const atOnce = (promise: Promise<unknown>) => Promise.race([promise, nextTurn("it still waits")]);

async function relayed(t: TestContext): ReturnType<typeof startRelay> {
  const relay = await startRelay();
  t.after(relay.stop);
  relay.to(server.address);
  return relay;
}

for (const call of ["hold", "lead"] as const) {
  // A long lease is confirmed by an extension, and the work begins after that.
  for (const [last, leaseMs] of [
    ["acquire", 30_000],
    ["extend", 250_000],
  ] as const) {
    test(`${call}: an abort at each step from the answer to the ${last} to the work`, async (t) => {
      for (let step = 0, begun = false; !begun; step++) {
        const [key, stop, reason] = [`${call}-${last}-${step}`, new AbortController(), new Error("shutdown")];
        const aborted = new Promise((done) =>
          onAnswer(t, last, () => afterMicrotasks(step, () => done(stop.abort(reason)))),
        );
        const job = client[call](key, { leaseMs, signal: stop.signal }, async (ticket) => {
          assert.ok(!stop.signal.aborted, "the work has begun after the abort");
          begun = true;
          await aborted;
          assert.equal(ticket.signal.reason, reason);
          throw reason;
        });
        await assert.rejects(job, (error) => error === reason);
        assert.deepEqual(getEventListeners(stop.signal, "abort"), []);
        await assertReleased(key);
      }
    });
  }

  test(`${call}: an abort behind a short first lease does not wait for its extension`, async (t) => {
    for (let step = 0; step < 10; step++) {
      const [key, stop] = [`${call}-short-${step}`, new AbortController()];
      const job = client[call](key, { leaseMs: 250_000, signal: stop.signal }, never).catch((error: unknown) => error);
      await new Promise((done) => onAnswer(t, "acquire", () => afterMicrotasks(step, () => done(stop.abort()))));
      assert.equal(await atOnce(job), stop.signal.reason);
      await assertReleased(key);
    }
  });

  test(`${call}: the work needs a quarter of a lease that was confirmed by an extension`, async (t) => {
    for (const leftMs of [62_000, 100_000]) {
      let first = 0n;
      onAnswer(t, "extend", (extension) => {
        extension.renewedLease!.expiry -= 250_000 - leftMs; // simulate a stall
        first = Buffer.from(extension.id, "latin1").readBigUInt64BE();
      });
      const token = await client[call](`${call}-late-extension`, { leaseMs: 250_000 }, (ticket) => ticket.token);
      assert.equal(token === first, leftMs === 100_000);
    }
  });
}

test("a hold whose last grant is too late names neither a budget nor hold()", async (t) => {
  const { acceptGrant } = Core.prototype;
  t.mock.method(Core.prototype, "acceptGrant", function (this: Core, ...args: Parameters<Core["acceptGrant"]>) {
    args[0].sentAt -= 23_000; // simulate a stall that outlasts the wait
    args[0].retriesIndeterminate = false;
    return acceptGrant.apply(this, args);
  });
  await assert.rejects(client.hold("too-late", {}, never), (error: Error) => {
    assert.ok(error instanceof InsufficientLeaseError);
    assert.match(error.message, /a job needs a quarter/);
    assert.doesNotMatch(error.message, /budget|hold\(\)/);
    return true;
  });
});

test("a leader whose keep finds the lock lost is a candidate again", async () => {
  for (const keepMs of [0, 600_000]) {
    await conclusive(async () => {
      let runs = 0;
      await client.lead("lost-before-keep", {}, async (ticket) => {
        if (++runs > 1) return;
        await other.release(ticket.key, ticket.token);
        await ticket.keep(keepMs);
      });
      assert.equal(runs, 2); // a resent release would pass for a success
    });
  }
});

test("close ends a waiting candidate at once", async () => {
  await using _holder = await other.acquire("candidate", { budgetMs: 0, leaseMs: 250_000 });
  const closing = new Client(server.address);
  const job = closing.lead("candidate", {}, never).catch((error: unknown) => error);
  while ((await other.inspect("candidate")).waiters === 0);
  const closed = closing.close();
  assert.ok((await atOnce(job)) instanceof ClientClosedError);
  await closed;
});

for (const end of ["close", "abort"]) {
  test(`${end} ends a candidate at once that pauses after a failure`, async (t) => {
    const [pausing, stop] = [new Client(server.address), new AbortController()];
    t.mock.method(Core.prototype, "queryMaxHold", () => assert.fail("no server"));
    const job = pausing.lead("pauses", { signal: stop.signal }, never).catch((error: unknown) => error);
    await new Promise((resolve) => afterMicrotasks(100, () => resolve(0)));
    if (end === "close") void pausing.close();
    else stop.abort();
    assert.match(String(await atOnce(job)), end === "close" ? /ClientClosedError/ : /AbortError/);
    await pausing.close();
  });
}

test("a closed client opens no connection", async (t) => {
  const relay = await relayed(t);
  const closing = new Client(relay.address);
  const frozen = relay.freezeAt(/X.{15}frozen\n/s);
  const failed = assert.rejects(closing.hold("frozen", { leaseMs: 250_000 }, never), IndeterminateError);
  await frozen;
  const connect = t.mock.method(Socket.prototype, "connect");
  const { close } = Core.prototype;
  t.mock.method(Core.prototype, "close", function (this: Core, now: number) {
    close.call(this, now);
    this.abort(now); // the second that close allows is over
  });
  await Promise.all([closing.close(), failed]);
  await nextTurn();
  const targets = JSON.stringify(connect.mock.calls.map((call) => call.arguments));
  assert.doesNotMatch(targets, new RegExp(`"port":${relay.address.split(":")[1]}\\b`));
});

test("a release that is resent does not keep the process alive with one connect after another", async (t) => {
  const [relay, dead] = await Promise.all([relayed(t), startDeadHosts(7)]);
  t.after(dead.stop);
  void relay.freezeAt(/R.{8}resent\n/s).then(relay.stop);
  const script = `
    import { subscribe } from "node:diagnostics_channel";
    import { Client } from "ticketing-client";
    const client = new Client(${JSON.stringify([relay.address, ...dead.addresses])});
    await client.hold("resent", () => {}).catch((error) => console.log(error.name));
    subscribe("net.client.socket", () => console.log("connect"));`;
  const options = { cwd: new URL("clients/typescript", root), timeout: 90_000 };
  const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", script], options);
  assert.match(stdout, /^ReleaseError\n(connect\n)?$/); // a stall can use up the gap between two
});

test("a program exits after its job, although its first server is still frozen", async (t) => {
  const relay = await relayed(t);
  void relay.freezeAt(/W.{24}exits\n/s);
  const script = `
    import { Client } from "ticketing-client";
    await new Client("${relay.address},${server.address}").hold("exits", { waitMs: 3_600_000 }, () => console.log("done"));`;
  const options = { cwd: new URL("clients/typescript", root), timeout: 90_000 };
  const flags = ["--no-warnings", "--input-type=module"]; // after a stall, a resent release warns
  const output = await promisify(execFile)(process.execPath, [...flags, "--eval", script], options);
  assert.deepEqual({ ...output }, { stdout: "done\n", stderr: "" });
});
