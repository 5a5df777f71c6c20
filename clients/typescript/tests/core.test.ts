/** The core without I/O: time is an argument. */
import assert from "node:assert/strict";
import { test } from "node:test";

import * as codec from "../src/codec.js";
import { Core } from "../src/core.js";
import { HandshakeError, UnavailableError } from "../src/errors.js";
import { Secrets } from "../src/secrets.js";
import type { Session } from "../src/session.js";
import { newHello } from "../src/settings.js";
import { type Call, Lease } from "../src/state.js";
import { connect, greet, newCore } from "./sans-io.js";

const TOKEN = codec.encodeToken(7n);

/** Begin an attempt of a wait that retries. */
function wait(core: Core, key: string, immediate = false): Call {
  return Object.assign(core.acquire(key, immediate, 30, 3_600_000), { retriesIndeterminate: true });
}

test("a plain call waits for both hellos", () => {
  const core = newCore("a:1");
  const call = core.acquire("k", false, 30, 60_000);
  const session = greet(core, 0);
  for (const level of [1, 2]) {
    assert.equal(session.takeOutput(), "");
    session.handleData(`H${codec.encodeToken(3600n)}${level}\n`, 0);
    core.advance(0);
  }
  assert.equal(session.takeOutput(), codec.acquireFrame(call.id, 60, 30, "k"));
});

test("a server without both levels is refused", () => {
  const second = `N${codec.HELLO_2}k\n`;
  for (const answer of [`N${codec.HELLO}k\n`, second, `H${codec.encodeToken(3600n)}1\n${second}`]) {
    const core = newCore("a:1");
    const call = core.acquire("k", false, 30, 60_000);
    // Each step is longer than the backoff.
    for (let now = 0; !call.completed; now += 500) {
      const session = greet(core, now);
      session.handleData(answer, now);
      assert.equal(session.takeOutput(), "");
    }
    assert.ok(call.error instanceof HandshakeError, String(call.error));
    assert.match(call.error.message, /a:1: the server lacks the protocol extensions/);
  }
});

test("an unanswered hello leaves a call unexecuted", () => {
  const core = newCore("a:1");
  const call = core.acquire("k", false, 30, 2000);
  greet(core, 0);
  core.advance(2000);
  assert.ok(call.error instanceof UnavailableError, String(call.error));
  assert.match(call.error.message, /has not answered the hello/);
});

test("a release moves on from an unanswered hello", () => {
  const core = newCore("a:1");
  core.release("k", TOKEN, 30_000, false, 0);
  const silent = greet(core, 0);
  core.advance(3000);
  assert.ok(silent.closed);
  assert.equal(connect(core, 4000).takeOutput(), codec.releaseFrame(TOKEN, "k"));
});

test("close waits for the hellos of a queued release", () => {
  const core = newCore("a:1");
  core.release("k", TOKEN, 30_000, false, 0);
  const session = greet(core, 0);
  core.close(0);
  assert.ok(!session.closed);
});

test("a renewal that waits for a connection is not sent after the release has failed", () => {
  const core = newCore("a:1");
  const lease = new Lease("k", TOKEN, 30, 0);
  core.startRenewing(lease, 3600);
  core.advance(10_000);
  core.forget(lease);
  const release = core.release("k", TOKEN, lease.expiry, false, 10_000);
  core.advance(15_000);
  assert.ok(release.error);
  assert.ok(!core.busy);
  const inspect = core.inspect("other", 20_000);
  assert.equal(connect(core, 16_000).takeOutput(), codec.inspectFrame(inspect.id, "other"));
});

test("a cancel stays in front of the next attempt when both are redirected", () => {
  const core = newCore("a:1");
  const lost = wait(core, "k", true);
  connect(core, 0).handleClosed(undefined, 0);
  wait(core, "k", true); // behind the lost grant, it would time out as if another program had the key
  connect(core, 100).handleData("Mb:1\n", 100);
  assert.ok(
    connect(core, 200)
      .takeOutput()
      .startsWith(`${codec.cancelFrame(lost.id, "k")}W`),
  );
});

test("a connection on which callers wait keeps its channel, so a cancel on another one is not final", () => {
  const core = newCore("a:1");
  const [gone, stays] = [wait(core, "a"), wait(core, "b")];
  const old = connect(core, 0);
  core.connector.handleSilence(old, 100);
  core.abandon(gone, 100);
  const next = connect(core, 200);
  assert.notEqual(next.channel, old.channel);
  next.handleData(codec.cancelFrame(gone.id, "a"), 200);
  assert.deepEqual([gone.cancellation?.completed, gone.cancellation?.confirmed, stays.completed], [true, false, false]);
});

test("a grant just after the deadline is taken only by a wait that survives", () => {
  const core = newCore("a:1");
  const [plain, job] = [core.acquire("a", false, 30, 1000), core.acquire("b", false, 30, 1000)];
  job.retriesIndeterminate = true;
  connect(core, 0).handleData(`A${TOKEN}${plain.id}a\nA${TOKEN}${job.id}b\n`, 1000);
  assert.throws(() => core.acceptGrant(plain, 0, 1000), /after the deadline/);
  assert.equal(core.acceptGrant(job, 0, 1000).token, TOKEN);
});

test("a release is resent once a ping is unanswered, and not before", () => {
  const core = newCore("a:1");
  const release = core.release("k", TOKEN, 30_000, false, 0);
  const session = connect(core, 0);
  session.takeOutput();
  core.advance(500);
  assert.equal(session.takeOutput(), core.hello);
  session.handleData(`H${codec.encodeToken(3600n)}1\n`, 600);
  core.advance(1000);
  assert.ok(!release.resent);
  core.advance(1500);
  assert.equal(connect(core, 1600).takeOutput().slice(0, 11), codec.releaseFrame(TOKEN, "k"));
});

test("a waiter that is redirected says how long it has waited", () => {
  const core = newCore("a:1");
  const call = core.acquire("k", false, 30, 60_000);
  connect(core, 0).handleData("Mb:1\n", 2000);
  assert.equal(connect(core, 2000).takeOutput(), codec.waitFrame(call.id, 58_000, 30, 1, 0, 2000, 2000, "k"));
});

test("a connection that was left keeps the process alive for 5 s", () => {
  const core = newCore("a:1");
  const call = wait(core, "k");
  const frozen = connect(core, 0);
  core.connector.handleSilence(frozen, 0);
  core.abandon(call, 0);
  connect(core, 1000).handleData(codec.cancelFrame(call.id, "k"), 1000);
  core.advance(4999);
  assert.ok(core.busy);
  core.advance(5000);
  assert.ok(!core.busy && !frozen.closed);
});

test("a pause that its caller has left does not keep the process alive", () => {
  const core = newCore("a:1");
  const sleep = core.sleep(1000);
  assert.ok(core.busy);
  core.abandon(sleep, 0);
  assert.ok(!core.busy);
});

/** Let time pass in the steps of a timer that is never late. */
function pass(core: Core, from: number, until: number): void {
  for (let now = from; now <= until; now += 10) core.advance(now);
}

test("a silent leader is left only for a server that has answered since", () => {
  const core = newCore("a:1", "b:1");
  const call = wait(core, "k");
  const leader = connect(core, 0);
  pass(core, 0, 2000);
  leader.handleData("\n", 2000);
  connect(core, 2000); // the leader poll has an answer from b, whose leadership is over
  pass(core, 2000, 4500);
  assert.ok(!call.completed);
  connect(core, 4500);
  assert.match(String(call.error), /another one leads/);
});

test("a leader poll follows a redirect to a leader that is not among the addresses", () => {
  const core = newCore("a:1", "b:1");
  const call = wait(core, "k");
  connect(core, 0);
  pass(core, 0, 2000);
  const poll = core.changed.findLast((one) => one.isPoll)!;
  poll.handleConnected(2000);
  poll.handleData("none 12345678\nMc:1\n", 2000);
  assert.equal(connect(core, 2000).address, "c:1");
  assert.match(String(call.error), /another one leads/);
  assert.equal(core.connector.current?.address, "c:1");
});

test("a connect for which no caller waits gets no more time in a reconnect storm", () => {
  for (const accepted of [false, true]) {
    const core = new Core(["a:1", "b:1"], new Secrets(), true, newHello());
    const call = wait(core, "k");
    connect(core, 0);
    pass(core, 0, 2000);
    const poll = core.changed.findLast((one) => one.isPoll)!;
    poll.tcpConnected = accepted;
    core.abandon(call, 2000);
    pass(core, 2000, 11_000);
    assert.equal(poll.closed, !accepted);
  }
});

const PONG = `H${codec.encodeToken(3600n)}1\n`;

function connected(): [Core, Session] {
  const core = newCore("a:1");
  core.compensate("k", TOKEN, 0);
  const session = connect(core, 0);
  session.handleData(`R${TOKEN}k\n`, 0);
  session.takeOutput();
  return [core, session];
}

function advance(core: Core, ...times: number[]): void {
  for (const now of times) core.advance(now);
}

test("a silent server is given up later only after a stall, and only once", () => {
  for (const { before, last } of [
    { before: [500, 999], last: 1000 },
    { before: [500], last: 1049 },
    { before: [500, 1050, 1299], last: 1300 },
    { before: [600, 1200], last: 1800 },
  ]) {
    const [core, session] = connected();
    core.release("k", TOKEN, 30_000, false, 0);
    advance(core, 0, ...before);
    assert.ok(core.connector.current === session, `before ${last}`);
    advance(core, last);
    assert.ok(core.connector.current !== session, `at ${last}`);
  }
});

test("the grace period after a stall only reads", () => {
  const [core, session] = connected();
  const release = core.release("k", TOKEN, 30_000, false, 0);
  advance(core, 0);
  session.takeOutput();
  advance(core, 5500, 5749);
  assert.ok(!release.completed);
  assert.equal(session.takeOutput(), "");
  advance(core, 5750);
  assert.ok(release.error);
});

test("each ping has its grace period", () => {
  const [core, session] = connected();
  core.release("k", TOKEN, 30_000, false, 0);
  advance(core, 0, 600, 1200);
  session.handleData(PONG, 1200);
  advance(core, 1800, 2400);
  assert.ok(core.connector.current === session);
});

test("each copy has its grace period", () => {
  const [core] = connected();
  const release = core.release("k", TOKEN, 30_000, false, 0);
  advance(core, 0, 600, 1200, 1800);
  const session = connect(core, 4900);
  advance(core, 5500);
  session.handleData(`R${TOKEN}k\n`, 5500);
  assert.ok(release.confirmed);
});

test("no grace period reaches the expiry", () => {
  for (const { resumed, expiry } of [
    { resumed: 29_749, expiry: 40_000 },
    { resumed: 29_750, expiry: 30_000 },
    { resumed: 31_000, expiry: 30_000 },
  ]) {
    const [core, session] = connected();
    const lease = new Lease("k", TOKEN, 30, 0);
    core.startRenewing(lease, 3600);
    advance(core, 10_000, resumed);
    session.handleData(`K${TOKEN}k\n`, resumed);
    assert.equal(lease.expiry, expiry);
  }
});

/** Run a tick, as the deadline of another call would. */
function tick(core: Core, now: number): void {
  core.scheduleTick(0);
  core.advance(now);
}

/** Confirm every renewal at once, and return their times by token. */
function leadUntilMaxHold(leases: Lease[]): Map<string, number[]> {
  const [core, session] = connected();
  const renewals = new Map<string, number[]>();
  for (const lease of leases) {
    renewals.set(lease.token, []);
    lease.leads = true;
    core.applyExpiryMargin(lease);
    core.startRenewing(lease, 100);
  }
  for (let now = 0; now !== Infinity; now = core.nextTickAt) {
    core.advance(now);
    for (const call of [...session.resendables.values()].flat()) {
      renewals.get(call.id)!.push(now);
      session.handleData(`K${call.id}k\n`, now);
    }
  }
  return renewals;
}

test("leases are renewed together, but end as they would alone", () => {
  const leases = Array.from({ length: 100 }, (_, i) => new Lease("k", codec.encodeOwner(i + 1), 30, i * 30));
  const renewals = leadUntilMaxHold(leases);
  for (let turn = 0; turn < 6; turn++) {
    assert.ok(new Set([...renewals.values()].map((times) => times[turn])).size <= 7);
  }
  for (const lease of leases) {
    const alone = new Lease("k", lease.token, 30, lease.grantedAfter);
    leadUntilMaxHold([alone]);
    assert.deepEqual([lease.expiry, lease.renewedUntil], [alone.expiry, alone.renewedUntil]);
    const early = renewals.get(lease.token)!.map((sentAt, turn) => lease.grantedAfter + 9500 + turn * 10_000 - sentAt);
    assert.ok(Math.min(...early) >= 0 && Math.max(...early) <= 500, `${early}`);
    assert.equal(early.at(-1), 0);
  }
});

test("a renewal that ends within a second of MAX_HOLD is not early", () => {
  for (const maxHold of [40, 41]) {
    const [core, session] = connected();
    core.startRenewing(new Lease("k", TOKEN, 30, 0), maxHold);
    tick(core, 9999);
    assert.equal(session.takeOutput() !== "", maxHold === 41);
  }
});

test("the plan counts from the renewal of a short first lease", () => {
  const [core, session] = connected();
  const lease = new Lease("k", TOKEN, 30, 0);
  core.startRenewing(lease, 100);
  core.renewFirstLease(lease, 90, 0);
  advance(core, 0);
  session.handleData(`K${TOKEN}k\n`, 0);
  assert.equal(lease.dueAt, 30_000);
});

test("an extra renewal does not delay the last", () => {
  const [core, session] = connected();
  const lease = new Lease("k", TOKEN, 30, 0);
  core.startRenewing(lease, 50);
  advance(core, 10_000);
  const resume = core.pauseRenewals(lease);
  resume(10_000); // as after a refused keep, although a renewal is still in flight
  advance(core, 10_000);
  session.handleData(`K${TOKEN}k\n`.repeat(2), 10_000);
  assert.equal(lease.dueAt, 20_000);
});

test("a failed renewal is not retried early", () => {
  const [core, session] = connected();
  core.startRenewing(new Lease("k", TOKEN, 30, 0), 3600);
  tick(core, 9500);
  assert.ok(session.takeOutput());
  session.handleData(`F${TOKEN}K${String.fromCharCode(codec.CANNOT_STORE)}k\n`, 9500);
  tick(core, 10_499);
  assert.equal(session.takeOutput(), "");
  advance(core, 10_500);
  assert.ok(session.takeOutput());
});

test("an early ping keeps its deadline", () => {
  const [core, session] = connected();
  const call = Object.assign(core.acquire("k", false, 30, 10_000), { retriesIndeterminate: true });
  advance(core, 0);
  session.takeOutput();
  tick(core, 750);
  assert.equal(session.takeOutput(), core.hello);
  tick(core, 1999);
  assert.ok(!call.completed);
  advance(core, 2000);
  assert.ok(call.error);
});
