/**
 * Makes the calls of the conformance kit (docs/guide/write-a-client.md):
 *
 *     ticketing conform -- node build/tests/driver.js
 */
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";

import {
  BusyError,
  Client,
  IndeterminateError,
  NotExecutedError,
  NotGrantedError,
  NotHeldError,
  type Ticket,
  WaitTimeoutError,
  type WorkOptions,
} from "../src/index.js";

interface Request {
  id: number;
  do: string;
  addresses: string[];
  secret?: string;
  ca?: string;
  key: string;
  keys?: string[];
  name?: string;
  limit?: number;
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
}

interface Report {
  result: string;
  reason?: string;
  confirmed?: boolean;
  extensions?: boolean;
  level?: number;
  token?: string;
  message?: string;
}

let client = new Client("127.0.0.1:1");
const tickets = new Map<number, Ticket>();
const cancels = new Map<number, AbortController>();
/** Each ends the work of a hold, and returns its outcome. */
const jobs = new Map<number, () => Promise<Report>>();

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

async function control(request: Request): Promise<Report> {
  if (request.do === "cancel") {
    cancels.get(request.call)?.abort();
    return { result: "ok" };
  }
  await client.close();
  if (request.do === "open") {
    const tls = request.ca ? { ca: readFileSync(request.ca) } : undefined;
    client = new Client(request.addresses, { secret: request.secret, tls, name: request.name });
  }
  return { result: "ok", extensions: true, level: 2 };
}

function terms(request: Request): WorkOptions {
  return {
    waitMs: request.wait && request.wait * 1000,
    leaseMs: request.lease * 1000,
    budgetMs: request.budget * 1000,
    keepMs: request.keep && request.keep * 1000,
    extend: request.extend,
    limit: request.limit,
    shared: request.shared,
    longWaitMs: request.long_wait && request.long_wait * 1000,
  };
}

/** Report when the work has begun. */
function hold(request: Request): Promise<Report> {
  const { waitMs, leaseMs, keepMs, limit, shared } = terms(request);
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
    const outcome: Promise<Report> = client.hold(request.keys!, { waitMs, leaseMs, keepMs, limit, shared }, work);
    outcome.catch(refused);
  });
}

async function call(request: Request): Promise<Report> {
  const ticket = tickets.get(request.ticket ?? 0);
  switch (request.do) {
    case "acquire": {
      const cancel = new AbortController();
      cancels.set(request.id, cancel);
      const options = { ...terms(request), signal: cancel.signal };
      const granted = await (request.keys
        ? client.acquireSet(request.keys, options)
        : client.acquire(request.key, options));
      tickets.set(request.id, granted);
      return { result: "granted", token: String(granted.token) };
    }
    case "run":
      return client.lockAll(request.keys!, terms(request), () => ({ result: "ok" }));
    case "hold":
      return hold(request);
    case "inspect":
      return { result: "ok", ...(await client.inspect(request.key)) };
    case "release":
      if (jobs.has(request.ticket!)) return jobs.get(request.ticket!)!();
      await (ticket ? ticket.release() : client.release(request.key, BigInt(request.token)));
      return { result: "released", confirmed: ticket?.releaseConfirmed ?? true };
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
  else void report(request, call);
}
process.exit();
