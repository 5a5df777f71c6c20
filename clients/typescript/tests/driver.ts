/**
 * Makes the calls of the conformance kit (docs/guide/write-a-client.md):
 *
 *     ticketing conform -- node build/tests/driver.js
 */
import { readFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { createInterface } from "node:readline";
import { PassThrough } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";

import {
  BusyError,
  type Candidate,
  Client,
  type ClientOptions,
  type HoldOptions,
  IndeterminateError,
  LeaseExpiredError,
  type LockOptions,
  NotExecutedError,
  NotGrantedError,
  NotHeldError,
  ReleaseError,
  type Spread,
  type Ticket,
  WaitTimeoutError,
} from "../src/index.js";

interface Request {
  id: number;
  do: string;
  addresses: string[];
  secret?: string;
  secret_file?: string;
  from_env?: boolean;
  env?: Record<string, string>;
  ca?: string;
  cert?: string;
  cert_key: string;
  key: string;
  keys?: string[];
  name?: string;
  limit?: number;
  slots?: number;
  permits?: number;
  shared?: boolean;
  long_wait?: number;
  keep?: number;
  wait?: number;
  lease: number;
  budget: number;
  extend?: boolean;
  ticket?: number;
  token: string;
  call: number;
  form: "hold" | "try_hold" | "lead" | "candidate" | "spread";
  interval?: number;
  step: string;
}

interface Report {
  result: string;
  reason?: string;
  confirmed?: boolean;
  extensions?: boolean;
  level?: number;
  token?: string;
  message?: string;
  jobs?: boolean;
  ticket_close?: boolean;
  candidates?: boolean;
  spread?: boolean;
  leading?: string[];
  tokens?: Record<string, string>;
  slots?: boolean;
  slot?: number;
  permits?: boolean;
  all_slots?: number[];
  keys?: string[];
  certificates?: boolean;
  certificate_fallback?: boolean;
  first_dial?: boolean;
  differences?: string[];
  run?: number;
  held?: boolean;
  told?: number;
  log?: string[];
  signalled?: boolean;
}

let client = new Client("127.0.0.1:1");
const tickets = new Map<number, Ticket>();
const cancels = new Map<number, AbortController>();
/** Each ends the work of a hold, and returns its outcome. */
const jobs = new Map<number, () => Promise<Report>>();

const candidates = new Map<number, Candidate>();
/** The jobs of the form spread, each with the token of each key's latest step, and the keys whose steps fail. */
const workers = new Map<number, { spread: Spread; tokens: Map<string, string>; failing: string[]; delayMs: number }>();
/** The warnings since the last candidate or worker began. */
let log: string[] = [];
process.on("warning", (warning) => log.push(warning.message));
process.on("SIGTERM", () => {
  for (const candidate of candidates.values()) candidate.stop();
  for (const { spread } of workers.values()) spread.stop();
});

function failed(error: unknown): Report {
  const reason =
    error instanceof WaitTimeoutError
      ? "timeout"
      : error instanceof BusyError
        ? "busy"
        : error instanceof NotHeldError
          ? "not_held"
          : "";
  const result =
    error instanceof NotGrantedError
      ? "not_granted"
      : error instanceof NotExecutedError
        ? "not_executed"
        : error instanceof IndeterminateError || (error as Error).name === "AbortError"
          ? "indeterminate"
          : "failed";
  return { result, reason, message: String(error) };
}

function tlsOf({ ca, cert, cert_key: key }: Request): ClientOptions["tls"] {
  if (!ca) return undefined;
  if (!cert) return { ca: readFileSync(ca) };
  return async () => ({ ca: await readFile(ca), cert: await readFile(cert), key: await readFile(key) });
}

async function control(request: Request): Promise<Report> {
  if (request.do === "cancel") {
    cancels.get(request.call)?.abort();
    return { result: "ok" };
  }
  await client.close();
  if (request.do === "open") {
    const tls = tlsOf(request);
    const { secret, secret_file: secretFile, from_env: fromEnv, env, name } = request;
    try {
      client = fromEnv
        ? Client.fromEnv({ env, name })
        : new Client(request.addresses, { secret, secretFile, tls, name });
      if (fromEnv) process.chdir("/");
    } catch (error) {
      return { result: "not_executed", message: inspect(error) };
    }
  }
  return {
    result: "ok",
    extensions: true,
    level: 2,
    jobs: true,
    ticket_close: true,
    candidates: true,
    spread: true,
    slots: true,
    permits: true,
    certificates: true,
    certificate_fallback: true,
    first_dial: true,
    differences: ["cancel_ends_held"],
  };
}

function terms(request: Request): LockOptions & HoldOptions {
  return {
    waitMs: request.wait && request.wait * 1000,
    leaseMs: request.lease * 1000,
    budgetMs: request.budget * 1000,
    keepMs: request.keep && request.keep * 1000,
    extend: request.extend,
    limit: request.limit,
    slots: request.slots,
    permits: request.permits,
    shared: request.shared,
    longWaitMs: request.long_wait && request.long_wait * 1000,
  };
}

/** Return only the options that the request has. */
function given(options: object): object {
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined && !Number.isNaN(value)));
}

/** Report when the work has begun. */
function hold(request: Request): Promise<Report> {
  const { waitMs, leaseMs, keepMs, limit, slots, permits, shared } = terms(request);
  return new Promise((begun, refused) => {
    const work = (ticket: Ticket) =>
      new Promise<Report>((end) => {
        tickets.set(request.id, ticket);
        jobs.set(request.id, () => {
          end({ result: "released" });
          return outcome.catch((error: unknown) => ({ result: "indeterminate", message: String(error) }));
        });
        begun({ result: "granted", token: String(ticket.token) });
      });
    const outcome: Promise<Report> = client.hold(
      request.keys!,
      { waitMs, leaseMs, keepMs, limit, slots, permits, shared, name: request.name },
      work,
    );
    outcome.catch(refused);
  });
}

/** The steps of each job. */
const steps = new Map<number, PassThrough>();

async function take(step: Request, ticket: Ticket): Promise<Report> {
  if (step.step === "slot") return { result: "ok", slot: ticket.slot };
  if (step.step === "keep") await ticket.keep(step.keep! * 1000);
  if (step.step === "release") await ticket.release();
  if (step.step === "close") await ticket[Symbol.asyncDispose]();
  if (step.step === "cancel") candidates.get(step.call)!.stop();
  if (step.step === "sleep") await sleep(step.wait! * 1000);
  if (step.step === "hold") await client.hold(step.keys!, { waitMs: step.wait! * 1000 }, () => {});
  return { result: "ok", token: String(ticket.token), held: ticket.held };
}

async function job(request: Request): Promise<Report> {
  const [queue, cancel, own] = [new PassThrough({ objectMode: true }), new AbortController(), new Error("failed")];
  steps.set(request.id, queue);
  cancels.set(request.id, cancel);
  const next = queue[Symbol.asyncIterator]();
  let run = 0;
  const work = async (ticket: Ticket) => {
    const { signal } = ticket;
    tickets.set(request.id, ticket);
    for (run++; ;) {
      const step = (await next.next()).value as Request;
      const told = signal.aborted;
      if (step.step === "return") return;
      if (step.step === "fail") throw own;
      if (step.step === "stop") throw signal.reason;
      await report(step, async () => ({ ...(await take(step, ticket)), run, told: told ? 1 : 0 }));
    }
  };
  const { waitMs, leaseMs, keepMs, limit, slots, permits, shared } = terms(request);
  const { name } = request;
  const [key, options] = [request.keys![0]!, { leaseMs, signal: cancel.signal }];
  const holdOptions = { ...options, waitMs, keepMs, limit, slots, permits, shared, name };
  try {
    if (request.form === "hold") await client.hold(request.keys!, holdOptions, work);
    if (request.form === "try_hold") {
      const ran = await client.tryHold(request.keys!, holdOptions, work);
      if (!ran) return { result: "skipped" };
    }
    if (request.form === "candidate") {
      log = [];
      const intervalMs = request.interval && request.interval * 1000;
      const all = { ...given(terms(request)), ...options, name, intervalMs };
      candidates.set(request.id, client.candidate(key, all, work));
      await candidates.get(request.id)!.wait();
    }
    if (request.form === "lead")
      await client.lead(key, { ...given({ keepMs, limit, slots, permits, shared }), ...options, name }, work);
    return { result: "ok" };
  } catch (error) {
    const kinds = {
      failed: error === own,
      expired: error instanceof LeaseExpiredError,
      cancelled: error === cancel.signal.reason,
      release_failed: error instanceof ReleaseError,
    };
    const [result] = Object.entries(kinds).find(([, applies]) => applies) ?? [];
    return result ? { result, message: String(error) } : failed(error);
  }
}

/** Report when the worker has ended. */
async function runWorker(request: Request): Promise<Report> {
  const cancel = new AbortController();
  cancels.set(request.id, cancel);
  log = [];
  const intervalMs = request.interval && request.interval * 1000;
  const options = { ...given(terms(request)), name: request.name, intervalMs, signal: cancel.signal };
  const tokens = new Map<string, string>();
  const spread = client.spread(request.keys ?? [], options, async ({ key, token }) => {
    tokens.set(key, String(token));
    const { failing, delayMs } = workers.get(request.id)!;
    if (!failing.includes(key)) return;
    await sleep(delayMs);
    throw new Error("failed");
  });
  workers.set(request.id, { spread, tokens, failing: [], delayMs: 0 });
  await spread.wait();
  return { result: "ok" };
}

async function callWorker(request: Request): Promise<Report> {
  const worker = workers.get(request.call)!;
  switch (request.do) {
    case "status":
      return { result: "ok", leading: worker.spread.leading, tokens: Object.fromEntries(worker.tokens), log };
    case "fail":
      worker.failing = request.keys ?? [];
      worker.delayMs = request.wait! * 1000;
      return { result: "ok" };
    case "close_candidate":
      await worker.spread.close();
      return { result: "ok" };
  }
  return { result: "unsupported" };
}

async function call(request: Request): Promise<Report> {
  if (workers.has(request.call)) return callWorker(request);
  const ticket = tickets.get(request.ticket ?? 0);
  switch (request.do) {
    case "acquire": {
      const cancel = new AbortController();
      cancels.set(request.id, cancel);
      const { keepMs: _, ...options } = { ...terms(request), name: request.name, signal: cancel.signal };
      const granted = await (request.keys
        ? client.acquireSet(request.keys, options)
        : client.acquire(request.key, options));
      tickets.set(request.id, granted);
      return { result: "granted", token: String(granted.token) };
    }
    case "job":
      return request.form === "spread" ? runWorker(request) : job(request);
    case "status": {
      const signalled = tickets.get(request.call)?.signal.aborted ?? false;
      return { result: "ok", held: candidates.get(request.call)!.isLeader, log, signalled };
    }
    case "close_candidate":
      await candidates.get(request.call)!.close();
      return { result: "ok" };
    case "hold":
      return hold(request);
    case "inspect":
      return { result: "ok", ...(await client.inspect(request.key)) };
    case "release":
      if (jobs.has(request.ticket!)) return jobs.get(request.ticket!)!();
      await (ticket ? ticket.release() : client.release(request.key, BigInt(request.token)));
      return { result: "released", confirmed: ticket?.releaseConfirmed ?? true };
    case "slot":
      return { result: "ok", slot: ticket!.slot };
    case "slots":
      return { result: "ok", all_slots: ticket!.slots, keys: ticket!.keys };
    case "held":
      return { result: ticket?.held ? "held" : "not_held" };
  }
  return { result: "unsupported" };
}

async function report(request: Request, act: (request: Request) => Promise<Report>): Promise<void> {
  const result = await act(request).catch(failed);
  process.stdout.write(`${JSON.stringify({ id: request.id, ...result })}\n`);
}

for await (const line of createInterface({ input: process.stdin })) {
  const request = JSON.parse(line) as Request;
  if (["open", "close", "cancel"].includes(request.do)) await report(request, control);
  else if (request.do === "step") steps.get(request.call)?.write(request);
  else void report(request, call);
}
process.exit();
