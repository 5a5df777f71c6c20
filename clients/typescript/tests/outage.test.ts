/** The client while its server is away or restarted, and while the client itself is closed. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import {
  Client,
  ClientClosedError,
  HandshakeError,
  NoExtensionsError,
  ReleaseError,
  UnavailableError,
} from "../src/index.js";
import { startRelay, startServer } from "./server.js";

describe("outage", { concurrency: true, timeout: 120_000 }, () => {
  let extending: Awaited<ReturnType<typeof startServer>>;
  let plain: Awaited<ReturnType<typeof startServer>>;

  before(async () => {
    extending = await startServer({ MAX_HOLD: "1h" });
    plain = await startServer({ MAX_HOLD: "0s" });
  });

  after(() => Promise.all([extending.stop(), plain.stop()]));

  test("a TLS server with two addresses is away: the call waits for it", async () => {
    const lookup = (_name: string, _options: object, found: (error: null, addresses: object[]) => void) => {
      found(null, [
        { address: "127.0.0.1", family: 4 },
        { address: "127.0.0.2", family: 4 },
      ]);
    };
    await using client = new Client("two.example:1", { tls: { lookup: lookup as never } });
    const start = performance.now();
    await assert.rejects(client.acquire("k", { budgetMs: 0, waitMs: 3000 }), (error) => {
      assert.ok(error instanceof UnavailableError && !(error instanceof HandshakeError), String(error));
      assert.match(error.message, /ECONNREFUSED/);
      return true;
    });
    assert.ok(performance.now() - start >= 2900);
  });

  test("close ends a candidate that reaches no server", async () => {
    const client = new Client("127.0.0.1:1");
    const ended = assert.rejects(
      client.lead("k", {}, () => {}),
      ClientClosedError,
    );
    await client.close();
    await ended;
  });

  test("a signal ends a candidate that reaches no server", async () => {
    await using client = new Client("127.0.0.1:1");
    const candidate = client.lead("k", { signal: AbortSignal.timeout(100) }, () => {});
    await assert.rejects(candidate, { name: "TimeoutError" });
  });

  test("a candidate that reaches no server warns once per outage", async (t) => {
    const relay = await startRelay();
    const warnings: string[] = [];
    const note = ({ message }: Error) => message.includes('lead of "lonely"') && warnings.push(message);
    process.on("warning", note);
    t.after(() => {
      process.off("warning", note);
      relay.stop();
    });
    await using client = new Client(relay.address);
    for (const outage of [1, 2]) {
      const start = performance.now();
      const candidate = client.lead("lonely", {}, () => {});
      while (warnings.length < outage) await sleep(20);
      assert.ok(performance.now() - start >= 4900, "a failover would be reported");
      await sleep(2000);
      relay.to(extending.address);
      await candidate;
      assert.equal(warnings.length, outage);
      relay.to();
    }
    for (const warning of warnings) assert.ok(warning.includes(`keeps trying: ${relay.address}: `), warning);
  });

  test("the only warning of an outage is that of the failed release, and has our type", async () => {
    const program = `
      import { setTimeout as sleep } from "node:timers/promises";
      import { Client } from "${new URL("../src/index.js", import.meta.url)}";
      import { startRelay } from "${new URL("server.js", import.meta.url)}";
      process.on("warning", ({ name }) => console.log(name));
      const relay = await startRelay();
      relay.to("${extending.address}");
      const client = new Client(relay.address);
      const work = () => {
        relay.stop();
        return sleep(4000); // without the ticket's signal, a renewal is still due when the lease expires
      };
      await client.hold("warned", { leaseMs: 3000 }, work).catch(() => {});
      await client.close();`;
    const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program]);
    assert.equal(stdout, "TicketingWarning\n");
  });

  test("a lease is to be extended: the call waits for its server as long as others", async (t) => {
    const relay = await startRelay();
    t.after(relay.stop);
    await using client = new Client(relay.address);
    setTimeout(() => relay.to(extending.address), 7000);
    await (await client.acquire("late", { budgetMs: 0, waitMs: 60_000, extend: true })).release();
  });

  test("a server is restarted without MAX_HOLD: the client asks for it again", async (t) => {
    const relay = await startRelay();
    t.after(relay.stop);
    relay.to(extending.address);
    await using client = new Client(relay.address);
    assert.equal(await client.maxHoldMs(), 3_600_000);
    relay.to(plain.address);
    const hold = () =>
      client.hold("restarted", { leaseMs: 3000 }, (ticket) => sleep(60_000, undefined, { signal: ticket.signal }));
    // The first one notices it when its lease is to be extended. A pause of the machine may spoil that.
    let error: unknown;
    do error = await hold().catch((error: unknown) => error);
    while (!(error instanceof NoExtensionsError));
  });

  test("keep without an answer: the key is free when its lease ends", async () => {
    await using client = new Client(extending.address);
    await using other = new Client(extending.address);
    const options = { leaseMs: 3000, keepMs: 5000, waitMs: 4000, limit: 1 }; // a scheduled job would not ask for MAX_HOLD
    const work = client.hold("kept-away", options, () => {
      client.maxHoldMs = () => Promise.reject(new UnavailableError("away"));
    });
    await assert.rejects(work, ReleaseError);
    await (await other.acquire("kept-away", { budgetMs: 0, waitMs: 20_000 })).release();
  });

  test("close during the release behind work that failed: the keys are released", async () => {
    const client = new Client(extending.address);
    const work = client.hold(["failed-1", "failed-2"], { leaseMs: 100_000 }, () => {
      setImmediate(() => void client.close());
      throw new RangeError("mine");
    });
    await assert.rejects(work, RangeError);
    await using other = new Client(extending.address);
    await (await other.acquire("failed-1", { budgetMs: 0, waitMs: 20_000 })).release();
  });
});
