/** Name look-ups. A slow one outlives its link, and serves a later one. */
import dns, { type LookupAddress } from "node:dns";

/** Milliseconds to wait for a look-up before the previous answer is used. */
const STALE_AFTER = 250;

export class Resolver {
  private readonly pending = new Map<string, Promise<LookupAddress[]>>();
  private readonly previous = new Map<string, LookupAddress[]>();

  lookUp(host: string, options: dns.LookupOptions): Promise<LookupAddress[]> {
    const answer = this.pending.get(host) ?? this.ask(host, options).finally(() => this.pending.delete(host));
    this.pending.set(host, answer);
    const previous = this.previous.get(host);
    if (!previous) return answer;
    return Promise.race([
      answer,
      new Promise<LookupAddress[]>((use) => setTimeout(use, STALE_AFTER, previous).unref()),
    ]);
  }

  private ask(host: string, options: dns.LookupOptions): Promise<LookupAddress[]> {
    return new Promise((resolve, reject) => {
      dns.lookup(host, { ...options, all: true }, (error, found) => {
        if (error) {
          // Only "no such host" discards the previous answer: the host is gone, and another may have its address.
          if (error.code === "ENOTFOUND") this.previous.delete(host);
          const previous = this.previous.get(host);
          error.message = `the DNS look-up failed: ${error.message}`;
          if (previous) resolve(previous);
          else reject(error);
        } else {
          this.previous.set(host, found);
          resolve(found);
        }
      });
    });
  }
}
