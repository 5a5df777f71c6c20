/** What a new connection asks for: the secret from a function, and the address. The kit tests secret files. */
import assert from "node:assert/strict";
import dns from "node:dns";
import { once } from "node:events";
import { stat } from "node:fs/promises";
import net, { type AddressInfo, createServer } from "node:net";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";

import { Client } from "../src/index.js";
import { Resolver, startAfter } from "../src/resolver.js";
import { verifiesHost } from "../src/runner.js";
import { Secrets } from "../src/secrets.js";
import { conclusive, startServer } from "./server.js";

const server = await startServer({ AUTH_SECRET: "s3cret" });
after(() => server.stop());

const use = (client: Client) => client.hold("k", () => {});
const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 500);
const sealed = () => {
  throw new Error("sealed");
};

test("a secret function must work at first", async () => {
  assert.throws(() => new Client(server.address, { secret: sealed }), /sealed/);
  assert.throws(() => new Client(server.address, { secret: () => "" }), /no secret/);
  assert.throws(() => new Client(server.address, { secret: "a", secretFile: "b" }), /only one/);
  await using client = new Client(server.address, { secret: async () => sealed() });
  await assert.rejects(use(client), /sealed/);
});

test("a secret function may be slow, or call the client", async () => {
  await using slow = new Client(server.address, { secret: () => sleep(1200, "s3cret\n") });
  await use(slow);
  let secret = (): string | Promise<string> => "s3cret";
  await using client = new Client(server.address, { secret: () => secret() });
  secret = () => use(client).then(() => "s3cret");
  await use(client);
  assert.doesNotMatch(inspect(client, { depth: 9 }), /s3cret/);
});

test("a secret function that fails or hangs gives one warning", async (t) => {
  const warn = t.mock.method(process, "emitWarning", () => {});
  let next = (): string | Promise<string> => "old";
  const secrets = new Secrets({ secret: () => next() });
  for (next of [sealed, () => "", () => new Promise<string>(() => {}), () => "never asked"]) {
    await secrets.refresh();
    assert.equal(String(secrets.pick()), "old");
  }
  assert.equal(warn.mock.calls.filter((call) => /sealed|no secret|no result/.test(`${call.arguments[0]}`)).length, 1);
});

test("the error of a call names its failed lookup", async (t) => {
  t.mock.method(dns, "lookup", (_host: string, _: unknown, done: (error: Error) => void) => done(new Error("no name")));
  await conclusive(async () => {
    await using client = new Client("unknown.test:5225");
    await assert.rejects(client.acquire("k", { budgetMs: 0, waitMs: 1000 }), /the DNS look-up failed: no name/);
  });
});

test("only 'no such host' discards the previous answer", async (t) => {
  const found = [{ address: "127.0.0.1", family: 4 }];
  let code = "";
  t.mock.method(dns, "lookup", (_host: string, _: unknown, done: (...args: unknown[]) => void) => {
    done(code ? Object.assign(new Error(code), { code }) : null, code ? undefined : found);
  });
  const resolver = new Resolver();
  for (code of ["", "EAI_AGAIN", "EAI_AGAIN"]) assert.deepEqual(await resolver.lookUp("h", {}), found);
  for (code of ["ENOTFOUND", "EAI_AGAIN"]) await assert.rejects(resolver.lookUp("h", {}), /DNS/);
});

test("an attempt starts after the failed address of its family", () => {
  const order = (ips: string, failed?: string) => {
    const found = ips.split(" ").map((address) => ({ address, family: address.includes(":") ? 6 : 4 }));
    return startAfter(found, failed).map(({ address }) => address);
  };
  assert.deepEqual(order("1 2 3"), ["1", "2", "3"]);
  assert.deepEqual(order("1 2 3", "1"), ["2", "3", "1"]);
  assert.deepEqual(order("1 ::1", "1"), ["1", "::1"]);
  assert.deepEqual(order("::1 1 2", "1"), ["::1", "2", "1"]);
});

test("only verified TLS vouches for an unknown host", (t) => {
  assert.ok(verifiesHost({}));
  for (const tls of [undefined, { rejectUnauthorized: false }, { checkServerIdentity: () => undefined }]) {
    assert.ok(!verifiesHost(tls));
  }
  t.after(() => delete process.env.NODE_TLS_REJECT_UNAUTHORIZED);
  process.env.NODE_TLS_REJECT_UNAUTHORIZED = "0";
  assert.ok(!verifiesHost({}));
});

test("a blocked event loop does not send the first dial elsewhere", async () => {
  let detours = 0;
  const second = createServer((socket) => {
    detours++;
    socket.destroy();
  }).listen(0, "127.0.0.1");
  await once(second, "listening");
  after(() => second.close());
  const addresses = [server.address, `127.0.0.1:${(second.address() as AddressInfo).port}`];
  // The block comes before the SYN, and then right after the start of the timer.
  for (const schedule of [process.nextTick, (then: () => void) => process.nextTick(() => setImmediate(then))]) {
    await using client = new Client(addresses, { secret: "s3cret" });
    await stat("."); // timers run next, before the loop polls again
    const used = use(client);
    schedule(block);
    await used;
  }
  assert.equal(detours, 0);
});

test("the first dial keeps the program's timeout for a name's earlier IP addresses", async (t) => {
  const usual = net.getDefaultAutoSelectFamilyAttemptTimeout();
  t.after(() => net.setDefaultAutoSelectFamilyAttemptTimeout(usual));
  net.setDefaultAutoSelectFamilyAttemptTimeout(60_000);
  const found = ["127.0.0.1", "127.0.0.2"].map((address) => ({ address, family: 4 }));
  t.mock.method(dns, "lookup", async (_host: string, _: unknown, done: (...args: unknown[]) => void) => {
    await stat("."); // timers run next, before the loop polls again
    done(null, found);
    setImmediate(block); // to Node.js, this looks like a slow connect
  });
  const connect = t.mock.method(net.Socket.prototype, "connect");
  await using client = new Client([server.address.replace("127.0.0.1", "two"), "127.0.0.1:1"], { secret: "s3cret" });
  await use(client);
  assert.deepEqual(connect.mock.calls[0]?.result?.autoSelectFamilyAttemptedAddresses, [server.address]);
});
