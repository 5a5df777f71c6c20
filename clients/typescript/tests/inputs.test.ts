/** A wait that outlasts the keep time would repeat a job. */
import assert from "node:assert/strict";
import { test } from "node:test";

import { Client } from "../src/index.js";
import { checkHold } from "../src/inputs.js";

test("a wait that is not below keepMs is refused", async () => {
  await using client = new Client("127.0.0.1:1");
  const never = () => assert.fail("the work has begun");
  const tooLong = { keepMs: 60_000, waitMs: 60_000 };
  for (const call of [
    () => client.hold("k", tooLong, never),
    () => client.hold("k", { ...tooLong, waitMs: 59_999.5 }, never), // rounded up to milliseconds
    () => client.hold("k", { ...tooLong, shared: true }, never),
    () => client.tryHold(["k", "l"], tooLong, never),
  ]) {
    await assert.rejects(call, /InvalidInputError: a wait of 60 s is not below the keep time of 60 s/, String(call));
  }
});

test("a shorter wait is accepted, and a rate limit may wait longer", () => {
  assert.equal(checkHold({ keepMs: 60_000, waitMs: 59_999 }).exactWait, 59_999);
  assert.equal(checkHold({ keepMs: 60_000, waitMs: 600_000, slots: 1 }).wait, 600);
  for (const limit of [1, 5]) assert.equal(checkHold({ keepMs: 60_000, waitMs: 600_000, limit }).wait, 600);
});
