/** What Jest and Vitest both run, each with its own fake timers, against a real server. */
const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const { join } = require("node:path");
const { createInterface } = require("node:readline");
const { setTimeout: realTimeout } = require("node:timers");

const program = process.env.TICKETING ?? join(__dirname, "../../../../bin/ticketing");
const sleep = (ms) => new Promise((wake) => realTimeout(wake, ms));
const TIMEOUT = 120_000;

module.exports = ({ test, beforeAll, afterAll }, tool, load) => {
  let server;
  let client;
  let library;

  /** A stalled machine can lose a short lease, and a broken client always does. */
  async function outlastLease(during = () => {}) {
    for (let tries = 3; ; tries--) {
      try {
        return await client.hold("k", { leaseMs: 2000 }, async (ticket) => {
          during();
          await sleep(2500);
          assert.ok(ticket.held && !ticket.signal.aborted);
        });
      } catch (error) {
        if (tries === 1) throw error;
      }
    }
  }

  beforeAll(async () => {
    server = spawn(program, ["serve", "--throwaway"], { stdio: ["pipe", "pipe", "inherit"] });
    const [line] = await once(createInterface({ input: server.stdout }), "line");
    tool.useFakeTimers(); // as a setup file does
    library = await load();
    client = new library.Client(JSON.parse(line).addr.replace("127.0.0.1", "localhost"));
  }, TIMEOUT);

  afterAll(async () => {
    tool.useFakeTimers();
    await client.close();
    tool.useRealTimers();
    server.stdin.end();
  }, TIMEOUT);

  const cases = {
    "a hold is renewed while time stands still": () => outlastLease(),
    "a hold is renewed when time jumps": () =>
      outlastLease(() => {
        tool.advanceTimersByTime(3_600_000);
        tool.setSystemTime(new Date("2040-01-01"));
        assert.equal(tool.getTimerCount(), 0);
      }),
    "an expiry aborts the signal": () =>
      client.acquire("expires", { budgetMs: 0, leaseMs: 3000 }).then((ticket) => once(ticket.signal, "abort")),
    "a later test has a working client": () => {
      tool.useRealTimers();
      return outlastLease();
    },
    "a hold is renewed if the timers are faked in its work": () => outlastLease(() => tool.useFakeTimers()),
  };
  for (const [name, run] of Object.entries(cases)) test(name, run, TIMEOUT);
};
