// Measures the TypeScript client next to the mutex of redis-semaphore, on ioredis. run.py runs it, and has the servers.
import { Redis } from "ioredis";
import { Mutex } from "redis-semaphore";

import { Client } from "../typescript/dist/index.js";

const [locks, redis, seconds, rounds] = process.argv.slice(2);

async function measure(name, callers, pair) {
  const run = async (i, end) => {
    const key = `compare-clients-${String(i).padStart(8, "0")}`;
    let pairs = 0;
    for (; performance.now() < end; pairs++) await pair(key);
    return pairs;
  };
  const all = (end) => Promise.all(Array.from({ length: callers }, (_, i) => run(i, end)));
  await all(performance.now() + 300);
  const cpu = process.cpuUsage();
  const start = performance.now();
  const pairs = (await all(start + seconds * 1000)).reduce((sum, n) => sum + n);
  const elapsed = performance.now() - start;
  const { user, system } = process.cpuUsage(cpu);
  const result = { name, callers, pairs: Math.round((1000 * pairs) / elapsed), cpu: +((user + system) / pairs).toFixed(1) };
  console.log(JSON.stringify(result));
}

const client = new Client(locks);
const other = new Redis(`redis://${redis}`);
for (let i = 0; i < rounds; i++) {
  for (const callers of [1, 64]) {
    await measure("ticketing, Node", callers, (key) => client.hold(key, () => {}));
    await measure("redis-semaphore's `Mutex`, ioredis", callers, async (key) => {
      const mutex = new Mutex(other, key, { lockTimeout: 30_000 });
      await mutex.acquire();
      await mutex.release();
    });
  }
}
await client.close();
other.disconnect();
