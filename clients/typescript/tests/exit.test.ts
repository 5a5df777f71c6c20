/** Work that exits the process (client-rules.md §13.3). */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { after, test } from "node:test";

import { Client } from "../src/index.js";
import { startServer } from "./server.js";

const JOB = { keepMs: 600_000 };
const ONE_ERROR =
  /^ticketing: the job "\w+" .* unfinished, and another host may repeat it; if the work was complete, .*\n$/;

const server = await startServer();
const client = new Client(server.address);

after(async () => {
  await client.close();
  await server.stop();
});

const cases = [
  { name: "an exit with 0 is logged, and stays unfinished", work: "process.exit(0)", logs: true },
  { name: "so is an exit without a code", work: "process.exit()", logs: true },
  { name: "so is an exit after an abort", work: "stop.abort(); process.exit(0)", logs: true },
  { name: "so is an exit before a keep is confirmed", work: "ticket.keep(600_000); process.exit(0)", logs: true },
  { name: "a failure speaks for itself", work: "process.exit(3)", status: 3 },
  { name: "so does one by exitCode", work: "process.exitCode = 3; process.exit()", status: 3 },
  { name: "work that has kept its key may exit", work: "await ticket.keep(600_000); process.exit(0)", kept: true },
  { name: "so may work that has released it", work: "await ticket.release(); process.exit(0)" },
  { name: "so may a plain lock", options: {}, work: "process.exit(0)" },
  { name: "so may a rate limit", options: { ...JOB, limit: 2 }, work: "process.exit(0)" },
  { name: "an exit after the job is not logged", work: "", kept: true },
];

for (const [n, { name, work, options = JOB, status = 0, logs = false, kept = false }] of cases.entries()) {
  test(name, async () => {
    const program = `
      import { Client } from "${new URL("../src/index.js", import.meta.url)}";
      const stop = new AbortController();
      const options = { ...${JSON.stringify(options)}, signal: stop.signal };
      await new Client("${server.address}").tryHold("k${n}", options, async (ticket) => { ${work} });
      process.exit(0);`;
    const child = spawnSync(process.execPath, ["--input-type=module", "--eval", program], { encoding: "utf8" });
    assert.equal(child.status, status, child.stderr);
    assert.match(child.stderr, logs ? ONE_ERROR : /^$/);
    assert.equal((await client.inspect(`k${n}`)).kept, kept);
  });
}

test("all running jobs share one exit listener, and the last removes it", async () => {
  const before = process.listenerCount("exit");
  const failure = new Error("failed");
  const job = client.hold("outer", JOB, async () => {
    await client.hold("inner", JOB, () => assert.equal(process.listenerCount("exit"), before + 1));
    assert.equal(process.listenerCount("exit"), before + 1);
    throw failure;
  });
  await assert.rejects(job, failure);
  assert.equal(process.listenerCount("exit"), before);
});
