/** What only TypeScript's candidates meet. The conformance kit has the rest (client-rules.md §11). */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { getEventListeners } from "node:events";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { Client, InvalidInputError, type Ticket } from "../src/index.js";
import { startServer } from "./server.js";

const server = await startServer({ MAX_HOLD: "1h" });
const client = new Client(server.address);

after(async () => {
  await client.close();
  await server.stop();
});

test("timers and I/O run with an interval of 0, and leaving the block releases the key", async () => {
  let steps = 0;
  {
    await using candidate = client.candidate("spins", { intervalMs: 0 }, () => steps++);
    while (steps < 20) await sleep(5);
    assert.deepEqual([candidate.isLeader, (await client.inspect("spins")).holders], [true, 1]);
  }
  assert.equal((await client.inspect("spins")).holders, 0);
});

test("an interval beyond the range of a timer is not cut short", async () => {
  let steps = 0;
  await using candidate = client.candidate("monthly", { intervalMs: 2 ** 32 }, () => steps++);
  while (!candidate.isLeader) await sleep(5);
  await sleep(100);
  assert.equal(steps, 1);
});

test("a signal stops the candidate, even if it was aborted before", async () => {
  const controller = new AbortController();
  const { signal } = controller;
  await client.candidate("signalled", { signal }, () => controller.abort()).wait();
  await client.candidate("signalled", { signal }, () => assert.fail("the work has begun")).wait();
  assert.deepEqual([getEventListeners(signal, "abort"), (await client.inspect("signalled")).holders], [[], 0]);
});

test("the rest of a failed Promise.all has stopped when the next holder begins", async () => {
  const events: string[] = [];
  let next: Promise<unknown> | undefined;
  await using _ = client.candidate("parallel", { intervalMs: 600_000 }, async ({ signal }) => {
    next = client.hold("parallel", () => events.push("next"));
    const send = sleep(600_000, undefined, { signal }).catch((error: Error) => events.push(error.name));
    await Promise.all([send, Promise.reject(new Error("the read has failed"))]);
  });
  while (!next) await sleep(5);
  await next;
  assert.deepEqual(events, ["AbortError", "next"]);
});

test("a failure aborts no signal of hold or lead", async () => {
  const signals: AbortSignal[] = [];
  const work = ({ signal }: Ticket) => {
    signals.push(signal);
    throw new RangeError();
  };
  await assert.rejects(client.hold("fails", work), RangeError);
  await assert.rejects(client.lead("fails", {}, work), RangeError);
  assert.ok(!signals.some((signal) => signal.aborted));
});

test("a wrong argument is thrown in the caller", () => {
  assert.throws(() => client.candidate("k", { interval: 5 } as object, () => {}), /did you mean intervalMs/);
  assert.throws(() => client.candidate("k", {} as () => void), InvalidInputError);
  assert.throws(() => client.candidate("k", function* () {}), /generator/);
});

test("work that blocks the event loop beyond its lease is logged", async () => {
  const warnings: string[] = [];
  const record = (warning: Error) => warnings.push(warning.message);
  process.on("warning", record);
  const candidate = client.candidate("blocks", { leaseMs: 1000 }, () => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1100);
    candidate.stop();
  });
  await candidate.wait();
  await sleep(0); // warnings are emitted later
  process.off("warning", record);
  assert.equal(warnings.length, 2);
  assert.match(warnings[0]!, /is lost.*"blocks"/);
  assert.match(warnings[1]!, /"blocks" still runs/);
});

test("a candidate keeps the process alive until it is stopped", async () => {
  const program = `
    import { once } from "node:events";
    import { Client } from "${new URL("../src/index.js", import.meta.url)}";
    const candidate = new Client("${server.address}").candidate("alive", async (ticket) => {
      setTimeout(() => candidate.stop(), 300).unref();
      await once(ticket.signal, "abort");
      console.log("told");
    });`;
  const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program]);
  assert.equal(stdout, "told\n");
});

/** Run a candidate in a process of its own, which may fail, and return its stderr. */
async function stderrOf(key: string, step: string): Promise<string> {
  const program = `
    import { Client } from "${new URL("../src/index.js", import.meta.url)}";
    const candidate = new Client("${server.address}").candidate("${key}", async (ticket) => { ${step} });`;
  const run = promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program]);
  return (await run.catch((error: { stderr: string }) => error)).stderr;
}

test("a failure is logged even if a listener of the signal exits", async () => {
  const step = `ticket.signal.onabort = () => process.exit(1); throw new Error("the cause");`;
  assert.match(await stderrOf("exits", step), /has failed.*the cause/s);
});

test("work that closes its own candidate is logged, even if nothing else keeps the process alive", async () => {
  assert.match(await stderrOf("closes", "await candidate.close();"), /"closes" still waits for its work/);
});

test("work that returns after a stop is not logged", async () => {
  assert.equal(await stderrOf("returns", "candidate.stop();"), "");
});
