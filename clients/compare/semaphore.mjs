// Benchmarks a semaphore with 32 permits against redis-semaphore, and prints a Markdown table. run.py starts the servers.
import { setTimeout as sleep } from "node:timers/promises";

import { Redis } from "ioredis";
import { Semaphore } from "redis-semaphore";

import { Client } from "../typescript/dist/index.js";

const [CALLERS, LIMIT, RUN_MS, WAIT_MS] = [100, 32, 5000, 60_000];

/**
 * @param {string} name
 * @param {number} jobMs
 * @param {() => Promise<{release(): Promise<unknown>}>} acquire
 */
async function measure(name, jobMs, acquire) {
  const end = performance.now() + RUN_MS;
  let [holders, longestWait] = [0, 0];
  const caller = async () => {
    for (let jobs = 0; ; jobs++) {
      const asked = performance.now();
      const permit = await acquire();
      longestWait = Math.max(longestWait, performance.now() - asked);
      if (++holders > LIMIT) throw new Error(`${name} has ${holders} holders`);
      await sleep(jobMs);
      holders--;
      await permit.release();
      if (performance.now() > end) return jobs; // the job that ends after the measurement does not count
    }
  };
  const jobs = await Promise.all(Array.from({ length: CALLERS }, caller));
  const rate = Math.round((1000 * jobs.reduce((sum, n) => sum + n)) / RUN_MS);
  console.log(`| ${jobMs} ms | ${name} | ${rate} | ${Math.min(...jobs)} to ${Math.max(...jobs)} | ${Math.round(longestWait)} ms |`);
}

const client = new Client(process.argv[2]);
const redis = new Redis(`redis://${process.argv[3]}`);
console.log("| job | semaphore | jobs/s | jobs per caller | longest wait |\n|---:|---|---:|---:|---:|");
for (const jobMs of [200, 5]) {
  await measure("Ticketing", jobMs, () => client.acquire("jobs", { budgetMs: 0, waitMs: WAIT_MS, limit: LIMIT }));
  await measure("redis-semaphore", jobMs, async () => {
    const permit = new Semaphore(redis, "jobs", LIMIT, { acquireTimeout: WAIT_MS });
    await permit.acquire();
    return permit;
  });
}
await client.close();
redis.disconnect();
