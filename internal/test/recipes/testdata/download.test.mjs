// The README's download, on Node's own server.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { createServer, get } from "node:http";
import { test } from "node:test";
import { promisify } from "node:util";
import { Client } from "ticketing-client";

const client = Client.fromEnv();
let rows;

// EXAMPLE

/** Sends a request. */
async function start(t, source) {
  rows = source;
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const browser = get(`http://127.0.0.1:${server.address().port}`).on("error", () => {});
  t.after(() => {
    browser.destroy();
    server.close();
  });
  const [request, response] = await once(server, "request");
  return { browser, response, handled: download(request, response) };
}

async function* endless() {
  for (;;) yield Buffer.alloc(1 << 20);
}

test("a whole download", async (t) => {
  const { browser } = await start(t, () => ["a", "b"]);
  const [reply] = await once(browser, "response");
  assert.equal((await reply.toArray()).join(""), "ab");
});

test("the browser leaves", async (t) => {
  const { browser, handled } = await start(t, endless);
  await once(browser, "response");
  browser.destroy();
  await handled;
  assert.equal((await client.inspect("export")).holders, 0);
});

test("the browser leaves during the wait", async (t) => {
  const other = await client.acquire("export", { budgetMs: 0 });
  const { browser, response, handled } = await start(t, endless);
  browser.destroy();
  await once(response, "close");
  await other.release();
  await handled;
  assert.equal((await client.inspect("export")).holders, 0);
});

test("a busy key", async (t) => {
  const other = await client.acquire("export", { budgetMs: 0, leaseMs: 250_000 });
  const { browser } = await start(t, endless);
  const [reply] = await once(browser, "response");
  await other.release();
  assert.equal(reply.statusCode, 409);
});

for (const [when, rest] of Object.entries({ "after the last row": () => [], "while the browser stalls": endless })) {
  test(`a loss ${when} aborts the download`, async (t) => {
    const { browser, handled } = await start(t, async function* () {
      yield "a";
      await promisify(execFile)("ticketing", ["keys", "free", "export"]);
      yield* rest();
    });
    const [reply] = await once(browser, "response");
    await handled;
    await assert.rejects(reply.toArray());
  });
}
