/** A loss is reported in the async context of its holder, not in that of the request that opened the connection. */
import assert from "node:assert/strict";
import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { after, before, describe, test } from "node:test";

import { type Candidate, Client, LeaseExpiredError, type Ticket } from "../src/index.js";
import { startServer } from "./server.js";

const tenant = new AsyncLocalStorage<string>();

/** Return what a listener returns at the ticket's loss. */
function atLoss<T>(ticket: Ticket, listener: () => T): Promise<T> {
  return new Promise((resolve) => ticket.signal.addEventListener("abort", () => resolve(listener())));
}

describe("the context of a loss", { timeout: 120_000 }, () => {
  const options = { leaseMs: 6000 };
  let server: Awaited<ReturnType<typeof startServer>>;
  let client: Client;

  before(async () => {
    server = await startServer({ MAX_HOLD: "1h" });
    client = new Client(server.address);
    await tenant.run("first", () => client.hold("first", () => {}));
  });

  after(async () => {
    await client.close();
    await server.stop();
  });

  async function lose<T>(ticket: Ticket, listener: () => T): Promise<T> {
    const heard = atLoss(ticket, listener);
    await client.release(ticket.key, ticket.token);
    return heard;
  }

  test("hold, lead, candidate and acquire", async () => {
    const seen: Record<string, string | undefined> = {};
    const work = async (ticket: Ticket) => {
      seen[ticket.key] ??= await lose(ticket, () => tenant.getStore() ?? "none");
    };
    await Promise.all([
      tenant.run("a", () => assert.rejects(client.hold("hold", options, work), LeaseExpiredError)),
      tenant.run("b", () => client.lead("lead", options, work)),
      tenant.run("c", async () => work(await client.acquire("acquire", { ...options, budgetMs: 0, extend: true }))),
      tenant.run("d", () => {
        const candidate: Candidate = client.candidate("candidate", options, (ticket) =>
          work(ticket).then(() => candidate.stop()),
        );
        return candidate.wait();
      }),
    ]);
    assert.deepEqual(seen, { hold: "a", lead: "b", acquire: "c", candidate: "d" });
  });

  test("another request is the first to notice the expiry", async () => {
    const ticket = await client.acquire("polled", { budgetMs: 0, leaseMs: 2000 });
    const heard = tenant.run("holder", () => atLoss(ticket, () => tenant.getStore()));
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ticket.remainingMs + 10);
    new AsyncResource("request").runInAsyncScope(() => tenant.run("bystander", () => assert.ok(!ticket.held)));
    assert.equal(await heard, "holder");
  });

  test("a listener may lock the lost key, and that of an enclosing hold", async () => {
    let locked: Promise<string[]> | undefined;
    const listener = () => {
      locked = Promise.all(["outer", "inner"].map((key) => client.hold(key, () => key)));
    };
    const inner = () => client.hold("inner", options, (ticket) => lose(ticket, listener));
    await assert.rejects(client.hold("outer", inner), LeaseExpiredError);
    assert.deepEqual(await locked, ["outer", "inner"]);
  });
});
