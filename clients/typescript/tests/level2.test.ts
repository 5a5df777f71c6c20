/** The core without I/O, at level 2: time is an argument. */
import assert from "node:assert/strict";
import { test } from "node:test";

import * as codec from "../src/codec.js";
import { Core } from "../src/core.js";
import type { Link } from "../src/link.js";
import { newHello } from "../src/settings.js";
import { type Call, Lease } from "../src/state.js";

const TOKEN = codec.encodeToken(7n);
const WELCOME = `H${codec.encodeToken(3600n)}1\nH${codec.encodeToken(3600n)}2\n`;

const newCore = (...addresses: string[]) => new Core(addresses, [], false, newHello());

/** Return the newest connection, which has been answered up to its hellos and has taken what was queued. */
function connect(core: Core, now: number): Link {
  core.advance(now);
  const link = core.changed.findLast((one) => !one.connected && !one.ended)!;
  link.begin(now);
  link.received("none 12345678\n", now);
  link.take();
  link.received(WELCOME, now);
  core.advance(now);
  return link;
}

/** Begin an attempt of a wait that survives. */
function wait(core: Core, key: string, immediate = false): Call {
  return Object.assign(core.acquire(key, immediate, 30, 3_600_000), { survives: true });
}

test("a renewal that waits for a connection is not sent after the release has failed", () => {
  const core = newCore("a:1");
  const lease = new Lease("k", TOKEN, 30, 0);
  core.level = 2;
  core.keepExtending(lease, 3600);
  core.advance(10_000);
  core.forget(lease);
  const release = core.release("k", TOKEN, lease.ends, false, 10_000);
  core.advance(15_000);
  assert.ok(release.error);
  assert.ok(!core.busy);
  const inspect = core.inspect("other", 20_000);
  assert.equal(connect(core, 16_000).take(), codec.inspectFrame(inspect.id, "other"));
});

test("a cancel stays in front of the next attempt when both are redirected", () => {
  const core = newCore("a:1");
  const lost = wait(core, "k", true);
  connect(core, 0).lost(undefined, 0);
  wait(core, "k", true); // behind the lost grant, it would time out as if another program had the key
  connect(core, 100).received("Mb:1\n", 100);
  assert.ok(
    connect(core, 200)
      .take()
      .startsWith(`${codec.cancelFrame(lost.id, "k")}W`),
  );
});
