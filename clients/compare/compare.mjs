// Benchmarks the TypeScript client against the mutex of redis-semaphore, on ioredis. run.py starts the servers and
// runs this program. A pair is one lock and unlock.
// Each library has its own process, so that neither pays for the other's garbage.
import { fork } from "node:child_process";
import { once } from "node:events";

const [locks, redis, seconds, rounds, library] = process.argv.slice(2);

/** Each entry loads a library, and returns a function that does one pair. @type {Record<string, () => Promise<(key: string, callers: number) => Promise<unknown>>>} */
const libraries = {
  "ticketing, Node": async () => {
    const { Client } = await import("../typescript/dist/index.js");
    const client = new Client(locks);
    return (key) => client.hold(key, () => {});
  },
  "redis-semaphore's `Mutex`, ioredis": async () => {
    const { Redis } = await import("ioredis");
    const { Mutex } = await import("redis-semaphore");
    // Automatic pipelining speeds up concurrent calls, and slows a single one.
    const plain = new Redis(`redis://${redis}`);
    const pipelined = new Redis(`redis://${redis}`, { enableAutoPipelining: true });
    return async (key, callers) => {
      const mutex = new Mutex(callers > 1 ? pipelined : plain, key, { lockTimeout: 30_000 });
      await mutex.acquire();
      await mutex.release();
    };
  },
};

/** @param {number} callers @param {(key: string, callers: number) => Promise<unknown>} pair */
async function measure(callers, pair) {
  const run = async (i, end) => {
    const key = `compare-clients-${String(i).padStart(8, "0")}`;
    let pairs = 0;
    for (; performance.now() < end; pairs++) await pair(key, callers);
    return pairs;
  };
  const all = (end) => Promise.all(Array.from({ length: callers }, (_, i) => run(i, end)));
  await all(performance.now() + 300);
  const cpu = process.cpuUsage();
  const start = performance.now();
  const pairs = (await all(start + seconds * 1000)).reduce((sum, n) => sum + n);
  const elapsed = performance.now() - start;
  const { user, system } = process.cpuUsage(cpu);
  return { name: library, callers, pairs: Math.round((1000 * pairs) / elapsed), cpu: +((user + system) / pairs).toFixed(1) };
}

/** Measures the libraries alternately. Their processes live through all rounds, so that the JIT stays warm. */
async function runRounds() {
  const workers = Object.keys(libraries).map((name) => fork(process.argv[1], [locks, redis, seconds, rounds, name]));
  for (const worker of workers) worker.on("exit", (code) => code === 0 || process.exit(1));
  await Promise.all(workers.map((worker) => once(worker, "message")));
  for (let i = 0; i < rounds; i++) {
    for (const callers of [1, 64]) {
      for (const worker of workers) {
        worker.send(callers);
        const [result] = await once(worker, "message");
        console.log(JSON.stringify(result));
      }
    }
  }
  for (const worker of workers) worker.disconnect();
}

if (library) {
  const pair = await libraries[library]();
  process.on("message", async (callers) => process.send(await measure(callers, pair)));
  process.on("disconnect", () => process.exit(0));
  process.send("loaded");
} else {
  await runRounds();
}
