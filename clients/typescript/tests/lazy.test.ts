/** Work whose result runs only when it is read (client-rules.md §9.7). */
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { text } from "node:stream/consumers";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { compileFunction } from "node:vm";
import { Worker } from "node:worker_threads";

import { defer, from, lastValueFrom } from "rxjs";

import { Client } from "../src/index.js";
import { root, startServer } from "./server.js";

const server = await startServer({ MAX_HOLD: "1h" });
after(server.stop);

/** Run code with a `client`, and return its warnings of lazy results. A worker's modules have not warned yet. */
async function warningsOf(code: string): Promise<string[]> {
  const program = `
    import assert from "node:assert/strict";
    import { createRequire } from "node:module";
    import { Client } from "${new URL("../src/index.js", import.meta.url)}";
    const require = createRequire("${import.meta.url}");
    const client = new Client("${server.address}");
    ${code};
    await client.close();`;
  const worker = new Worker(new URL(`data:text/javascript,${encodeURIComponent(program)}`), { stderr: true });
  const [stderr, [exitCode]] = await Promise.all([text(worker.stderr), once(worker, "exit")]);
  assert.equal(exitCode, 0);
  return stderr.split("\n").filter((line) => line.includes("work has returned"));
}

const calls = {
  hold: `await client.hold("k", rows)`,
  lead: `await client.lead("k", {}, rows)`,
  lock: `await client.lock("k", { budgetMs: 0 }, rows)`,
  lockSet: `await client.lockSet(["k", "l"], { budgetMs: 0 }, rows)`,
  candidate: `const one = client.candidate("k", () => { one.stop(); return rows(); }); await one.wait()`,
};
for (const [name, call] of Object.entries(calls)) {
  test(`${name} warns of a generator, and only once`, async () => {
    const warnings = await warningsOf(`
      const rows = () => (function* () { assert.fail("started"); })();
      for (let i = 0; i < 2; i++) { ${call}; }`);
    assert.equal(warnings.length, 1);
    assert.match(warnings[0]!, /TicketingWarning: .* a generator.*if it needs the lock, iterate/);
  });
}

const observable = `const result = new (require("rxjs").Observable)(() => assert.fail("started"))`;
const polyfill = `Symbol.observable = Symbol("observable")`;
for (const [name, setUp, cure] of [
  ["an async generator", `const result = (async function* () { assert.fail("started"); })()`, /iterate/],
  ["an Observable", observable, /lastValueFrom/],
  ["an Observable after a polyfill", `${polyfill}; ${observable}`, /lastValueFrom/],
  ["an Observable before a polyfill", `${observable}; ${polyfill}`, /lastValueFrom/],
] as const) {
  test(`${name} is returned with a warning, and not started`, async () => {
    const warnings = await warningsOf(`${setUp}; assert.equal(await client.hold("k", async () => result), result)`);
    assert.match(warnings.join(), cure);
  });
}

test("wrapped results, plain values and proxies cause neither a warning nor an error", async () => {
  const warnings = await warningsOf(`
    ${observable};
    const trap = () => process.exit(1);
    const get = (_, key) => (key === "then" ? undefined : trap());
    const proxy = new Proxy({}, { get, has: trap, getPrototypeOf: trap, getOwnPropertyDescriptor: trap });
    const plain = [null, undefined, 7, "text", [], new Map().keys(), Object.create(null), { subscribe() {} }];
    for (const value of [{ result }, [(function* () {})()], proxy, Object.create(proxy), ...plain]) {
      assert.ok((await client.hold("k", () => value)) === value);
    }`);
  assert.deepEqual(warnings, []);
});

test("the README's interceptor loses no deposit", async () => {
  const readme = readFileSync(new URL("clients/typescript/README.md", root), "utf8");
  const [, body] = /In a NestJS interceptor.*?```js(.*?)```/s.exec(readme)!;
  const intercept = compileFunction(body!, ["from", "lastValueFrom", "client", "key", "next"]);
  await using client = new Client(server.address);
  let balance = 0;
  const deposit = async () => {
    const read = balance;
    await sleep(2);
    balance = read + 1;
  };
  const next = { handle: () => defer(deposit) }; // like NestJS, run the handler at the subscription
  const request = () => lastValueFrom(intercept(from, lastValueFrom, client, "account", next));
  await Promise.all(Array.from({ length: 100 }, request));
  assert.equal(balance, 100);
});
