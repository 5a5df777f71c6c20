// Runs the TypeScript clients of BenchmarkReconnectStorm. startClientProgram in that benchmark describes the steps.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { createSecureContext } from "node:tls";

import { Client } from "../typescript/dist/index.js";

const [count, lease, ca, ...addresses] = process.argv.slice(2);

async function acquire(client, key) {
  for (;;) {
    try {
      return await client.acquire(key, { budgetMs: 0, waitMs: 60_000, leaseMs: 250_000 });
    } catch {
      await sleep(100);
    }
  }
}

async function endStep(number) {
  console.log(String(number));
  await once(process.stdin, "data");
}

const tls = ca !== "" && { secureContext: createSecureContext({ ca: readFileSync(ca) }) };
const clients = Array.from({ length: Number(count) }, () => new Client(addresses, { tls }));
const tickets = [];
for (const [i, client] of clients.entries()) {
  tickets.push(await client.acquire(`held-${i}`, { budgetMs: 0, leaseMs: lease * 1000, extend: true }));
}
await endStep(tickets.length);
await Promise.all(clients.map((client, i) => acquire(client, `new-${i}`)));
await endStep(clients.length);
await endStep(tickets.filter((ticket) => !ticket.held).length);
