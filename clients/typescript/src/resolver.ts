/** DNS lookups (client-rules.md §4.2). A slow lookup outlives its connection, and serves a later one. */
import dns, { type LookupAddress } from "node:dns";

import { setTimeout } from "./timers.js";

/** Milliseconds to wait for a lookup before the previous answer is used. */
const LOOKUP_TIMEOUT = 250;

/** DNS says "no such host" for a host that resolved before. The IPs in `previous` may be reassigned by now. */
export class UnknownHostError extends Error {
  /** Marks this as a network error, so that runner.ts does not take it for a TLS error. */
  readonly syscall = "getaddrinfo";
  readonly code = "ENOTFOUND";

  constructor(
    message: string,
    readonly previous: LookupAddress[],
  ) {
    super(message);
  }
}

/**
 * Rotate the addresses so that the failed one comes last. The first address family stays in front, because the other
 * one may be unreachable.
 */
export function startAfter(found: LookupAddress[], failed: string | undefined): LookupAddress[] {
  const next = found.findIndex(({ address }) => address === failed) + 1;
  if (next === 0) return found;
  const rank = ({ family }: LookupAddress) => Number(family !== found[0]!.family);
  return [...found.slice(next), ...found.slice(0, next)].sort((a, b) => rank(a) - rank(b));
}

/** A hosts file can list an IP address twice, and startAfter could not get past it. */
function withoutDuplicates(found: LookupAddress[]): LookupAddress[] {
  return [...new Map(found.map((one) => [one.address, one])).values()];
}

type Answer = LookupAddress[] | UnknownHostError;

export class Resolver {
  private readonly pending = new Map<string, Promise<Answer>>();
  private readonly previous = new Map<string, Answer>();

  /**
   * Resolve the host, or use the previous answer if the lookup is slow. After "no such host", that answer is thrown
   * inside an UnknownHostError. `mayUsePrevious` says that the caller will catch the error and dial the IP addresses in
   * it. Other callers cannot use them, and so wait for the slow lookup.
   */
  async lookUp(host: string, options: dns.LookupOptions, mayUsePrevious = false): Promise<LookupAddress[]> {
    const pending = this.pending.get(host) ?? this.query(host, options).finally(() => this.pending.delete(host));
    this.pending.set(host, pending);
    const answers = [pending];
    const previous = this.previous.get(host);
    if (previous && (mayUsePrevious || Array.isArray(previous))) {
      answers.push(new Promise((use) => setTimeout(() => use(previous), LOOKUP_TIMEOUT).unref()));
    }
    const answer = await Promise.race(answers);
    if (answer instanceof UnknownHostError) throw answer;
    return answer;
  }

  private query(host: string, options: dns.LookupOptions): Promise<Answer> {
    return new Promise((resolve, reject) => {
      dns.lookup(host, { ...options, all: true }, (error, found) => {
        let answer = error ? this.previous.get(host) : withoutDuplicates(found);
        if (error) error.message = `the DNS look-up failed: ${error.message}`;
        if (!answer) return reject(error);
        if (error?.code === "ENOTFOUND" && Array.isArray(answer)) answer = new UnknownHostError(error.message, answer);
        this.previous.set(host, answer);
        resolve(answer);
      });
    });
  }
}
