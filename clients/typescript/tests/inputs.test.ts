/** Warnings about the options of a call. Each is emitted once per process, so the order of the checks matters. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { checkHold } from "../src/inputs.js";

test("a long wait with keepMs warns, unless a limit makes it a rate limit", async () => {
  const warnings: string[] = [];
  process.on("warning", (warning) => warnings.push(warning.message));
  const longWait = { keepMs: 60_000, waitMs: 600_000 };

  checkHold({ ...longWait, limit: 1 });
  checkHold({ ...longWait, limit: 5 });
  await sleep(0); // warnings are emitted later
  assert.deepEqual(warnings, []);

  checkHold(longWait);
  await sleep(0);
  assert.deepEqual(warnings, ["waitMs is not less than keepMs: a waiting caller will do the work again"]);
});
