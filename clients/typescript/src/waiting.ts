/** The wait for one key or set: its attempts, and what its failure says (docs/reference/client-rules.md §8.4). */
import { now } from "./clock.js";
import { SHARED } from "./codec.js";
import type { Core } from "./core.js";
import {
  BusyError,
  IndeterminateError,
  InsufficientLeaseError,
  PausedError,
  UnavailableError,
  WaitTimeoutError,
} from "./errors.js";
import { MAX_WAIT, type Terms } from "./inputs.js";
import { describe, parseInfo } from "./inspect.js";
import type { Runner } from "./runner.js";
import { type Call, IMMEDIATE_LIMIT, jobBudget, type Lease, SECOND } from "./state.js";

const isUnanswered = ({ error }: Call): boolean =>
  error instanceof IndeterminateError || (error instanceof UnavailableError && !(error instanceof PausedError));

export class Wait {
  constructor(
    private readonly core: Core,
    private readonly runner: Runner,
    private readonly terms: Terms,
    private readonly deadline: number,
    private readonly signal: AbortSignal | undefined,
  ) {}

  async acquire(key: string, immediate: boolean): Promise<Lease> {
    const { core, runner, terms, signal } = this;
    let unsure: Call[] = []; // attempts that may have been granted
    let { deadline } = this;
    let dropped = false;
    for (let repeated = false; ; repeated = true) {
      signal?.throwIfAborted();
      const call = this.attempt(key, immediate, repeated, deadline);
      try {
        await runner.settled(call, signal);
        if (!signal?.aborted) return core.collect(call, call.job ? jobBudget(terms.lease) : terms.budget, now());
        core.leave(call, now());
        throw signal.reason;
      } catch (error) {
        runner.planTurn(); // a grant may have to be released
        signal?.throwIfAborted();
        unsure = unsure.filter((one) => !one.cancellation?.confirmed);
        if (call.error instanceof IndeterminateError) unsure.push(call);
        dropped ||= call.unreached;
        if (call.survives && this.isTransient(call, error) && (await this.pause(call, repeated))) continue;
        const limit = call.began + IMMEDIATE_LIMIT;
        if (dropped && deadline <= now() && now() < limit && isUnanswered(call) && !core.closing) {
          [immediate, deadline] = [true, limit]; // a wait of 0 would still have time
          continue;
        }
        if (unsure.length > 0 && !(error instanceof IndeterminateError)) {
          const { message } = error as Error;
          throw new IndeterminateError(`an earlier attempt may have been granted; then: ${message}`, { cause: error });
        }
        throw error instanceof WaitTimeoutError && terms.slots === 0 ? await this.explain(key, error) : error;
      }
    }
  }

  private attempt(key: string, immediate: boolean, repeated: boolean, deadline: number): Call {
    const { terms } = this;
    const long = terms.wait * SECOND > MAX_WAIT && !terms.holds;
    const call = this.core.acquire(key, immediate, terms.lease, deadline, terms.holders, long);
    call.began = this.deadline - (terms.wait * SECOND || IMMEDIATE_LIMIT);
    call.survives = terms.survives && terms.slots === 0;
    call.mixes = terms.holds;
    call.name = terms.name;
    call.needsExtensions ||= terms.name !== "";
    call.job = terms.holds || terms.leads;
    call.repeated = repeated;
    return call;
  }

  private isTransient(call: Call, error: unknown): boolean {
    if (error instanceof InsufficientLeaseError) return this.terms.budget === 0; // this process has stalled
    if (error instanceof BusyError) return call.repeated;
    return error instanceof IndeterminateError || (call.partial && error instanceof WaitTimeoutError);
  }

  /** Pause between attempts that fail quickly. Return whether there is time for another. */
  private async pause(last: Call, repeated: boolean): Promise<boolean> {
    if (repeated && now() < last.since + SECOND && !this.core.closing) {
      const until = Math.min(last.deadline, now() + 50 + Math.random() * 150);
      await this.runner.settled(this.core.pause(until), this.signal);
    }
    return !this.core.closing && now() < last.deadline;
  }

  /** Add to a timeout who has the key (§8.6). A plain try-lock spends no round trip on it. */
  private async explain(keys: string, error: WaitTimeoutError): Promise<WaitTimeoutError> {
    const { core, terms } = this;
    const self = "timed out waiting for the lock: the caller's own client holds the key, and locks are not reentrant";
    const own = core.holdings.of(keys, now()).length > 0;
    const asks = terms.holds || terms.wait > 0 || (terms.holders > 1 && terms.holders < SHARED);
    if (asks && core.level === 2 && !core.closing && !terms.leads) {
      const calls = keys.split(" ").map((key) => core.inspect(key, now() + SECOND));
      await Promise.allSettled(calls.map((call) => this.runner.settled(call)));
      const infos = calls.filter((call) => !call.error).map((call) => parseInfo(call.key, call.answer));
      const info = infos.find((one) => one.holders > 0 || one.reserved);
      const other = info?.own ? "timed out waiting for the lock: this client has the key" : error.message;
      const text = own ? self : other;
      if (info) return new WaitTimeoutError(`${text}; ${describe(info, terms.holds ? 1 : terms.holders)}`);
    }
    return own ? new WaitTimeoutError(self) : error;
  }
}
