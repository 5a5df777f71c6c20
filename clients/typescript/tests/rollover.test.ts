/** Which client certificate a connection gets after a renewal. The kit tests the same against a server. */
import assert from "node:assert/strict";
import { test } from "node:test";

import { Rollover } from "../src/rollover.js";

const older = { cert: "older" };
const newer = { cert: "newer" };

/** Return a rollover whose newer options the address "a" has refused. */
function refusedOnce(): Rollover {
  const rollover = Rollover.first(older).next(newer);
  rollover.handleRefused("a", newer);
  return rollover;
}

test("an address that refuses both certificates gets them in turn", () => {
  const rollover = refusedOnce();
  assert.equal(rollover.pick("a"), older);
  rollover.handleRefused("a", older);
  assert.equal(rollover.pick("a"), newer);
});

test("once any server has accepted a connection, each gets the newer certificate again", () => {
  const rollover = refusedOnce();
  rollover.handleAccepted(newer);
  assert.equal(rollover.pick("a"), newer);
});

test("only a connection with the older certificate causes a warning", (t) => {
  const warn = t.mock.method(process, "emitWarning", () => {});
  refusedOnce().handleAccepted(newer);
  assert.equal(warn.mock.callCount(), 0);
  refusedOnce().handleAccepted(older);
  assert.equal(warn.mock.callCount(), 1);
});
