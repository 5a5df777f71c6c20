/** Work whose result runs only when it is read (client-rules.md §9.7). */
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { compileFunction } from "node:vm";

import { defer, from, lastValueFrom, Observable } from "rxjs";

import { Client } from "../src/index.js";
import { root, startServer } from "./server.js";

const server = await startServer({ MAX_HOLD: "1h" });
after(server.stop);

const started = () => assert.fail("the result was started");
const lazyResults: [string, () => unknown, RegExp][] = [
  [
    "a generator",
    () =>
      (function* () {
        yield started();
      })(),
    /a generator.*iterate/,
  ],
  [
    "an async generator",
    async () =>
      (async function* () {
        yield started();
      })(),
    /a generator.*iterate/,
  ],
  ["an Observable", () => new Observable(started), /an Observable.*lastValueFrom/],
];

for (const [name, work, cure] of lazyResults) {
  test(`work that returns ${name} fails, and keeps no key`, async () => {
    await using client = new Client(server.address);
    const keepMs = 600_000;
    for (const call of [
      () => client.hold("k", work),
      () => client.hold(["k", "l"], { keepMs }, work),
      () => client.tryHold("k", { keepMs }, work),
      () => client.lead("k", {}, work),
    ]) {
      await assert.rejects(call, { name: "InvalidInputError", message: cure }, String(call));
      assert.equal((await client.inspect("k")).holders, 0, String(call));
    }
  });

  test(`a candidate's step that returns ${name} has failed`, async () => {
    await using client = new Client(server.address);
    await using _candidate = client.candidate("k", work);
    const [warning] = await once(process, "warning");
    assert.match(warning.message, /has failed/);
    assert.match(warning.detail, cure);
  });
}

test("an Observable is recognized after a polyfill of its symbol", async (t) => {
  await using client = new Client(server.address);
  const observable = Symbol("observable");
  Reflect.set(Symbol, "observable", observable);
  t.after(() => Reflect.deleteProperty(Symbol, "observable"));
  for (const work of [() => new Observable(started), () => ({ [observable]: started })] as (() => unknown)[]) {
    await assert.rejects(client.hold("k", work), /lastValueFrom/);
  }
});

test("wrapped results, plain values and proxies are returned", async () => {
  await using client = new Client(server.address);
  const trap = () => assert.fail("a trap of the proxy has run");
  const get = (_: object, key: string | symbol) => (key === "then" ? undefined : trap());
  const proxy = new Proxy({}, { get, has: trap, getPrototypeOf: trap, getOwnPropertyDescriptor: trap });
  const wrapped = [{ result: new Observable(started) }, [(function* () {})()]];
  const plain = [null, undefined, 7, "text", [], new Map().keys(), Object.create(null), { subscribe() {} }];
  for (const value of [...wrapped, proxy, Object.create(proxy), ...plain]) {
    assert.ok((await client.hold("k", () => value)) === value);
  }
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
