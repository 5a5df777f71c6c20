/**
 * How an abort ends the doubt and the keep of a scheduled job (client-rules.md §13). The conformance kit has the rest.
 * Each lease here outlasts the timeout, so a wait for its end fails the test.
 */
import assert from "node:assert/strict";
import { describe, type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, IndeterminateError, ReleaseError } from "../src/index.js";
import { conclusive, startRelay, startServer } from "./server.js";

const JOB = { keepMs: 600_000, leaseMs: 250_000 };

/** Start a server with two clients: the one under test, behind a relay, and another that inspects. */
async function start(t: TestContext) {
  const [server, relay] = await Promise.all([startServer(), startRelay()]);
  relay.to(server.address);
  const [client, other] = [new Client(relay.address), new Client(server.address)];
  t.after(async () => {
    await Promise.all([client.close(), other.close()]);
    relay.stop();
    await server.stop();
  });
  return { server, relay, client, other };
}

/** Leave the key k to a job whose client has disconnected. */
async function abandonJob(address: string, other: Client): Promise<void> {
  const runner = new Client(address);
  await new Promise((began) => runner.hold("k", JOB, () => new Promise(began)));
  await runner.close();
  while (!(await other.inspect("k")).disconnected) await sleep(20);
}

describe("a scheduled job", { concurrency: true, timeout: 120_000 }, () => {
  test("a timeout ends a doubt, and is no skip", async (t) => {
    const { server, client, other } = await start(t);
    await abandonJob(server.address, other);
    const job = client.tryHold("k", { ...JOB, signal: AbortSignal.timeout(1500) }, () => assert.fail("it has run"));
    await assert.rejects(job, { name: "TimeoutError" });
    while ((await other.inspect("k")).waiters > 0) await sleep(20);
  });

  test("after an abort, the work's own keep does not wait for the lease", async (t) => {
    const { relay, client } = await start(t);
    const stop = new AbortController();
    const job = client.tryHold("k", { ...JOB, signal: stop.signal }, async (ticket) => {
      relay.to();
      stop.abort();
      await assert.rejects(ticket.keep(0), IndeterminateError);
    });
    await assert.rejects(job, ReleaseError);
  });

  test("an abort in the second round ends the keep too", async (t) => {
    const { relay, client } = await start(t);
    const stop = new AbortController();
    const job = client.tryHold("k", { ...JOB, keepMs: 1, signal: stop.signal }, async () => {
      relay.to();
      await sleep(5);
      setTimeout(() => stop.abort(), 6000);
    });
    await assert.rejects(job, ReleaseError);
    assert.ok(stop.signal.aborted, "the keep was given up before the abort");
  });

  test("a close does not lose a keep that has begun without a connection", async (t) => {
    const { server, relay, other } = await start(t);
    await conclusive(async (attempt) => {
      await using runner = new Client(relay.address);
      const key = `k${attempt}`;
      await runner.tryHold(key, JOB, async () => {
        relay.to();
        await sleep(20);
        setImmediate(() => {
          void runner.close();
          relay.to(server.address);
        });
      });
      assert.equal((await other.inspect(key)).kept, true);
    });
  });
});
