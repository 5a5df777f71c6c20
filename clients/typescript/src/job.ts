/** Work under a lock, and how it ends (docs/reference/client-rules.md §9). */
import { AsyncLocalStorage } from "node:async_hooks";

import { NestedHoldError, NotHeldError } from "./errors.js";
import type { Lease } from "./state.js";
import { releaseAfterWork, type Ticket } from "./ticket.js";

export type Work<T> = (ticket: Ticket) => T | PromiseLike<T>;

/** The tickets of the holds around the running code. */
const enclosing = new AsyncLocalStorage<readonly Ticket[]>();

/** Throw if a hold with this limit would wait for an enclosing one, which has one of these leases (§8.3). */
export function checkNesting(leases: readonly Lease[], holders: number): void {
  for (const outer of enclosing.getStore() ?? []) {
    if (leases.some((lease) => outer.has(lease) && (holders === 1 || lease.holders === 1))) {
      const key = JSON.stringify(outer.key);
      throw new NestedHoldError(`the caller already holds ${key} in an enclosing hold: locks are not reentrant`);
    }
  }
}

/** Run work, and abort its ticket's signal along with the caller's. */
export async function runUntil<T>(signal: AbortSignal | undefined, ticket: Ticket, work: Work<T>): Promise<T> {
  signal?.throwIfAborted();
  const resign = () => ticket.resign(signal?.reason);
  signal?.addEventListener("abort", resign);
  try {
    return await work(ticket);
  } finally {
    signal?.removeEventListener("abort", resign);
  }
}

/** Run the work of a hold, which fails if its lock is lost. */
export async function runHeld<T>(signal: AbortSignal | undefined, ticket: Ticket, work: Work<T>): Promise<T> {
  const lost = () => ticket.remainingMs === 0 && !ticket.givenBack;
  const outer = (enclosing.getStore() ?? []).filter((one) => !one.givenBack);
  let result: T;
  try {
    result = await enclosing.run([...outer, ticket], () => runUntil(signal, ticket, work));
  } catch (error) {
    throw lost() && (error as Error | undefined)?.name === "AbortError" ? ticket.expire({ cause: error }) : error;
  }
  if (lost()) throw ticket.expire();
  return result;
}

/** Run work, and then release its keys, or keep them for `keep` milliseconds after success. */
export async function runAndRelease<T>(
  tickets: readonly Ticket[],
  keep: number,
  work: () => T | PromiseLike<T>,
): Promise<T> {
  const name = tickets.map((ticket) => ticket.key.replaceAll(" ", ", ")).join(", ");
  const held = () => tickets.toReversed().filter((ticket) => !ticket.givenBack); // the work may have done it
  let result: T;
  try {
    result = await work();
  } catch (error) {
    const warn = (failed: unknown) => {
      if (!(failed instanceof NotHeldError)) process.emitWarning(`the release of ${name} failed: ${String(failed)}`);
    };
    await Promise.all(held().map((ticket) => ticket.release().catch(warn)));
    throw error;
  }
  const ends = held().map((ticket) => releaseAfterWork(name, keep > 0 ? ticket.keep(keep) : ticket.release()));
  await Promise.allSettled(ends); // if one fails, the others go on
  await Promise.all(ends);
  return result;
}
