/** tryHold skips its work only if the key is held (client-rules.md §8.8). */
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import * as errors from "../src/errors.js";
import { Client, type HoldOptions, type Ticket } from "../src/index.js";
import { startServer } from "./server.js";

const forbidden = () => assert.fail("the work has run, want it not to");
const nothing = () => {};

/** Start a server with two clients: the one under test, and another that makes keys busy. */
async function start(t: TestContext, settings = {}, secret?: string) {
  const server = await startServer({ MAX_HOLD: "1h", ...settings });
  const client = new Client(server.address, { secret });
  const other = new Client(server.address, { secret });
  let exited: Promise<unknown> | undefined;
  const stopServer = () => {
    exited ??= server.stop();
    return exited;
  };
  const crashServer = () => {
    exited ??= server.crash();
    return exited;
  };
  t.after(async () => {
    await Promise.all([client.close(), other.close()]);
    await stopServer();
  });
  return { client, other, stopServer, crashServer };
}

function makeDirectory(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), "try-hold-"));
  t.after(() => rmSync(directory, { recursive: true }));
  return directory;
}

function occupy(client: Client, key: string, limit?: number): Promise<Ticket> {
  return client.acquire(key, { budgetMs: 0, leaseMs: 250_000, limit });
}

async function awaitWaiter(client: Client, key: string): Promise<void> {
  while ((await client.inspect(key)).waiters === 0) await sleep(20);
}

/** Have a client wait for these keys until it is closed. The last one must be held. */
function queueFor(client: Client, keys: string[]): Promise<void> {
  client.hold(keys, { waitMs: 3_600_000 }, nothing).catch(nothing);
  return awaitWaiter(client, keys.at(-1)!);
}

describe("tryHold", { concurrency: 4, timeout: 120_000 }, () => {
  test("runs the work under a free key, and is true whatever the work returns", async (t) => {
    const { client, other } = await start(t);
    const holders: number[] = [];
    const work = async () => {
      holders.push((await other.inspect("k")).holders);
      return false;
    };
    assert.equal(await client.tryHold("k", work), true);
    assert.equal(await client.tryHold(["a", "k"], undefined as never, work), true);
    assert.deepEqual(holders, [1, 1]);
    assert.equal((await other.inspect("k")).holders, 0);
  });

  test("takes the options of hold, also inherited ones", async (t) => {
    const { client, other } = await start(t);
    const options: HoldOptions = Object.create({ leaseMs: 250_000, name: "reports" });
    const ran = await client.tryHold("k", options, async (ticket) => {
      assert.deepEqual((await other.inspect("k")).names, ["reports"]);
      assert.ok(ticket.remainingMs > 30_000, `${ticket.remainingMs} ms are left, want more than the default lease`);
    });
    assert.equal(ran, true);
    await other.acquire("k", { budgetMs: 0, shared: true });
    assert.equal(await client.tryHold("k", { shared: true }, nothing), true);
  });

  test("skips a held key", async (t) => {
    const { client, other } = await start(t);
    await occupy(other, "k");
    assert.equal(await client.tryHold("k", forbidden), false);
    assert.equal(await client.tryHold("k", { waitMs: 1000 }, forbidden), false);
  });

  test("skips a kept key", async (t) => {
    const { client, other } = await start(t);
    assert.equal(await other.tryHold("k", { keepMs: 3_600_000 }, nothing), true);
    assert.equal(await client.tryHold("k", forbidden), false);
  });

  test("skips a key that a waiting set has reserved", async (t) => {
    const { client, other } = await start(t);
    await occupy(other, "b");
    await queueFor(other, ["a", "b"]);
    assert.equal(await client.tryHold("a", forbidden), false);
  });

  test("skips a set with one held key", async (t) => {
    const { client, other } = await start(t);
    await occupy(other, "b");
    assert.equal(await client.tryHold(["a", "b"], forbidden), false);
  });

  test("skips a full semaphore", async (t) => {
    const { client, other } = await start(t);
    await occupy(other, "k", 2);
    assert.equal(await client.tryHold("k", { limit: 2 }, nothing), true);
    await occupy(other, "k", 2);
    assert.equal(await client.tryHold("k", { limit: 2 }, forbidden), false);
  });

  test("does not wait by default", async (t) => {
    const { client, other } = await start(t, { MAX_WAITERS: "1" });
    await occupy(other, "k");
    await queueFor(other, ["k"]); // now a call that waits is refused
    assert.equal(await client.tryHold("k", forbidden), false);
    assert.equal(await client.tryHold("k", { keepMs: 3_600_000 }, forbidden), false);
    assert.equal(await client.tryHold("k", { waitMs: undefined }, forbidden), false);
    await assert.rejects(client.tryHold("k", { waitMs: 60_000 }, forbidden), errors.BusyError);
  });

  test("fails in an outage", async (t) => {
    const { client, stopServer } = await start(t);
    await stopServer();
    await assert.rejects(client.tryHold("k", { waitMs: 1000 }, forbidden), errors.UnavailableError);
  });

  test("fails if an outage begins during the wait", async (t) => {
    const { client, other, stopServer } = await start(t);
    await occupy(other, "k");
    const outage = /^(Unavailable|Indeterminate)Error/; // the server may exit before it has answered its waiters
    const failed = assert.rejects(client.tryHold("k", { waitMs: 5000 }, forbidden), outage);
    await awaitWaiter(other, "k");
    await stopServer();
    await failed;
  });

  test("fails in the pause after a crash", async (t) => {
    const directory = makeDirectory(t);
    const first = await start(t, { STATE_DIR: directory });
    await occupy(first.other, "before-the-crash");
    await first.crashServer();
    rmSync(`${directory}/run`); // loses the page of holds, as a reboot does
    const { client, stopServer } = await start(t, { STATE_DIR: directory });
    await assert.rejects(client.tryHold("k", forbidden), errors.PausedError);
    await assert.rejects(client.tryHold("k", { waitMs: 1000 }, forbidden), errors.PausedError);
    await stopServer(); // before its directory is removed
  });

  test("fails at a full server", async (t) => {
    const { client, other } = await start(t, { MAX_KEYS: "1" });
    await occupy(other, "another");
    await assert.rejects(client.tryHold("k", forbidden), errors.BusyError);
  });

  test("fails at a full quota, and for a denied key", async (t) => {
    const directory = makeDirectory(t);
    const secret = "the secret of the team";
    const accessFile = join(directory, "access.toml");
    writeFileSync(join(directory, "secret"), secret);
    writeFileSync(
      accessFile,
      "[users.team]\nsecret_file = 'secret'\nprefixes = ['team/']\n[quotas.'team/']\nholds = 1\n",
    );
    const { client, other } = await start(t, { ACCESS_FILE: accessFile }, secret);
    await occupy(other, "team/another");
    await assert.rejects(client.tryHold("team/k", forbidden), errors.BusyError);
    await assert.rejects(client.tryHold("k", forbidden), errors.DeniedError);
  });

  test("fails with the reason of an abort, even if that is a WaitTimeoutError", async (t) => {
    const { client, other } = await start(t);
    await occupy(other, "k");
    const stop = new AbortController();
    const waiting = client.tryHold("k", { waitMs: 3_600_000, signal: stop.signal }, forbidden);
    await awaitWaiter(other, "k");
    stop.abort(new errors.WaitTimeoutError("of another key"));
    await assert.rejects(waiting, { message: "of another key" });
  });

  test("fails inside a hold of the same key", async (t) => {
    const { client } = await start(t);
    await client.hold("k", () => assert.rejects(client.tryHold("k", forbidden), errors.NestedHoldError));
  });

  test("fails if the work times out on a second key, and does not keep its own", async (t) => {
    const { client, other } = await start(t);
    await occupy(other, "second");
    const work = () => client.hold("second", { waitMs: 0 }, forbidden);
    await assert.rejects(client.tryHold("k", { keepMs: 3_600_000 }, work), errors.WaitTimeoutError);
    assert.equal((await other.inspect("k")).holders, 0);
  });

  test("fails if the lock is lost", async (t) => {
    const { client, other } = await start(t);
    const work = (ticket: Ticket) => Promise.all([once(ticket.signal, "abort"), other.release("k", ticket.token)]);
    await assert.rejects(client.tryHold("k", { leaseMs: 3000 }, work), errors.LeaseExpiredError);
  });

  test("fails if the release fails", async (t) => {
    const { client, other } = await start(t);
    const work = (ticket: Ticket) => other.release("k", ticket.token);
    await assert.rejects(client.tryHold("k", { leaseMs: 250_000 }, work), errors.ReleaseError);
  });

  test("refuses wrong work and wrong options while the key is held", async (t) => {
    const { client, other } = await start(t);
    await occupy(other, "k");
    await assert.rejects(client.tryHold("k", Promise.resolve() as never), /must be a function/);
    await assert.rejects(client.tryHold("k", forbidden as never, {} as never), /must be a function/);
    for (const generator of [function* () {}, async function* () {}]) {
      await assert.rejects(client.tryHold("k", generator), /work is a generator function/);
    }
    await assert.rejects(client.tryHold("k", { wait: 1000 } as never, forbidden), /did you mean waitMs/);
    await assert.rejects(client.tryHold("k", { keep: 1000 } as never, forbidden), /did you mean keepMs/);
    await assert.rejects(client.tryHold("k", { waitMs: -1 }, forbidden), /waitMs is -1/);
    await assert.rejects(client.tryHold("k", { keepMs: 7_200_000 }, forbidden), errors.NoExtensionsError);
  });
});
