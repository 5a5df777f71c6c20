/** The frames, against the test vectors that all clients share. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import * as codec from "../src/codec.js";
import { InvalidInputError } from "../src/errors.js";
import { checkKey, parseAddress } from "../src/inputs.js";
import { type KeyInfo, parseInfo } from "../src/inspect.js";
import { root } from "./server.js";

type NumberField =
  "wait" | "wait_ms" | "waited_ms" | "clock_ms" | "seconds" | "lease" | "limit" | "generation" | "reason";
type Vector = Record<string, string> &
  Record<NumberField, number> &
  Record<"malformed" | "valid" | "mix", boolean> & { secret: unknown };

const vectors = JSON.parse(readFileSync(new URL("clients/vectors.json", root), "utf8")) as Record<string, Vector[]>;
const bytes = (hex: string) => Buffer.from(hex, "hex").toString("latin1");
const number = (decimal: string | undefined) => (decimal === undefined ? "" : codec.encodeToken(BigInt(decimal)));

test("digests", () => {
  for (const { secret, nonce, digest } of vectors.digests!) {
    assert.equal(codec.digest(Buffer.from(secret as string), nonce!), digest);
  }
});

test("greetings", () => {
  for (const { line, secret, nonce, malformed } of vectors.greetings!) {
    if (malformed) assert.throws(() => codec.parseGreeting(line!), codec.MalformedError, line);
    else assert.deepEqual(codec.parseGreeting(line!), { required: secret, nonce });
  }
});

test("the reply to the first hello has a revision", () => {
  for (const revision of [1, 2, 10]) assert.equal(codec.parseRevision(`1+${revision}`), revision);
  for (const text of ["1", "1+", "1+0", "1+x", "2=a+1"]) assert.equal(codec.parseRevision(text), 0, text);
});

function encode(vector: Vector): string {
  const { op, lease, limit, seconds } = vector;
  const keys = codec.encodeText(vector.key ?? vector.keys ?? "");
  const [owner, token] = [number(vector.owner), number(vector.token)];
  if (op === "hello" && vector.id) return codec.helloFrame(Buffer.from(vector.id, "hex"), vector.name!);
  if (op === "hello") return codec.channelFrame(Number(vector.channel), vector.generation);
  if (op === "acquire" && vector.key) return codec.acquireFrame(owner, vector.wait, lease, keys);
  if (op === "acquire") {
    const flags = vector.mix ? codec.MIX_LIMITS : 0;
    return codec.waitFrame(owner, vector.wait_ms, lease, limit, flags, vector.waited_ms, vector.clock_ms, keys);
  }
  if (op === "extend") return codec.extendFrame(token, seconds, limit, codec.KEEP, keys);
  if (op === "renew") return codec.extendFrame(token, seconds, limit, codec.RENEW, keys);
  if (op === "cancel") return codec.cancelFrame(owner, keys);
  if (op === "inspect") return codec.inspectFrame(owner, keys);
  return codec.releaseFrame(token, keys);
}

test("requests", () => {
  for (const vector of [...vectors.requests!, ...vectors.extension_requests!, ...vectors.level2_requests!]) {
    if (/^[KQ]/.test(bytes(vector.bytes!))) continue; // the client sends X and W instead
    assert.equal(Buffer.from(encode(vector), "latin1").toString("hex"), vector.bytes);
  }
});

function assertInfo(info: KeyInfo, vector: Vector): void {
  for (const name of ["holders", "waiters", "limit", "kept", "reserved", "own", "paused", "names"] as const) {
    assert.deepEqual(info[name], vector[name], name);
  }
  assert.equal(info.largestLimit, vector.largest);
  assert.equal(info.remainingMs, vector.left_ms);
}

test("replies", () => {
  for (const vector of [...vectors.replies!, ...vectors.extension_replies!, ...vectors.level2_replies!]) {
    const { op, owner, token } = vector;
    const frame = bytes(vector.bytes!);
    const { text, ...head } = codec.parseReply(`\n${frame}${frame}`, 1)!;
    assert.deepEqual(head, { op, token: number(token), owner: number(owner), end: frame.length + 1 });
    if (op === "I") assertInfo(parseInfo("k", text), vector);
    else if (op === "F") assert.equal(text, vector.request + String.fromCharCode(vector.reason) + vector.text);
    else assert.equal(text, codec.encodeText(vector.text!));
    if (token) assert.equal(codec.decodeToken(head.token), BigInt(token));
    for (let size = 1; size < frame.length; size++) assert.equal(codec.parseReply(frame.slice(0, size), 0), undefined);
  }
});

test("the longest reply", () => {
  assert.equal(codec.parseReply("E".repeat(2080), 0), undefined);
  assert.throws(() => codec.parseReply("E".repeat(2081), 0), codec.MalformedError);
});

test("malformed replies", () => {
  for (const { why, bytes: hex, plain_only: plainOnly } of vectors.malformed_replies!) {
    if (plainOnly) continue;
    assert.throws(() => codec.parseReply(bytes(hex!), 0), codec.MalformedError, why);
  }
});

test("keys", () => {
  for (const { key, valid } of vectors.keys!) {
    if (valid) assert.equal(checkKey(key!), codec.encodeText(key!));
    else assert.throws(() => checkKey(key!), InvalidInputError, key);
  }
  assert.throws(() => checkKey("\ud800"), InvalidInputError); // half of a character
});

test("addresses", () => {
  assert.deepEqual(parseAddress("lock.example:5225"), { host: "lock.example", port: 5225 });
  assert.deepEqual(parseAddress("[::1]:1"), { host: "::1", port: 1 });
  for (const bad of ["lock.example", ":5225", "h:", "h:0", "h:65536", "::1:5225", "h:x", "h:-1", "[]:1"]) {
    assert.equal(parseAddress(bad), undefined, bad);
  }
});
