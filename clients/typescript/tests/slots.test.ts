/** Slots and permits against a real server (client-rules.md §7.12, §7.13). The conformance kit checks the frames. */
import assert from "node:assert/strict";
import { after, test } from "node:test";

import { Client, type Ticket } from "../src/index.js";
import { startServer } from "./server.js";

const server = await startServer({ MAX_HOLD: "1h" });
const client = new Client(server.address);
after(async () => {
  await client.close();
  await server.stop();
});

const slotOf = (ticket: Ticket): number => ticket.slot;

test("every call gets the one slot that is free", async () => {
  const options = { budgetMs: 0, slots: 3 };
  await using first = await client.acquire("pool", options);
  await using second = await client.acquireSet(["pool"], options);
  const held = await client.hold("pool", { slots: 3 }, slotOf);
  assert.deepEqual([first.slot, second.slot, held].sort(), [0, 1, 2]);
  assert.equal(await client.lead("pool", { slots: 3 }, slotOf), held);
});

test("a leader joins a pool of another size", { timeout: 60_000 }, async () => {
  const slots = await client.lead("workers", { slots: 2 }, async (outer) => [
    outer.slot,
    await client.lead("workers", { slots: 3 }, slotOf),
  ]);
  assert.notEqual(slots[0], slots[1]);
});

test("a number of slots that is no integer is refused", async () => {
  for (const slots of [1.5, Number.NaN, "4", null] as number[]) {
    await assert.rejects(client.hold("k", { slots }, slotOf), /InvalidInputError: slots is .*, must be 1..1024/);
  }
});

test("callers of several permits get the slots that are free", async () => {
  await using first = await client.acquire("gpu", { budgetMs: 0, slots: 12, permits: 9 });
  const others = await client.hold("gpu", { slots: 12, permits: 3 }, (ticket) => ticket.slots);
  assert.deepEqual(
    first.slots,
    [...Array(12).keys()].filter((slot) => !others.includes(slot)),
  );
  assert.equal(await client.tryHold("gpu", { slots: 12, permits: 4 }, slotOf), false);
  await first.release();
  assert.equal((await client.inspect("gpu")).holders, 0);
});

test("a number of permits that is no integer is refused", async () => {
  for (const permits of [1.5, Number.NaN, "2", null, true] as number[]) {
    await assert.rejects(client.hold("k", { limit: 4, permits }, slotOf), /permits is .*, must be 1..4/);
  }
});
