/**
 * Emits a warning when lead(), the leader election, reaches no server. lead() retries forever, so without the warning
 * it would look like a healthy standby (client-rules.md §6.2).
 */
import { SECOND } from "./state.js";

/** Counted from the first failed connection; longer than a failover. */
const WARN_AFTER = 5 * SECOND;

/** Tracks a period in which no server completes a handshake, and warns once per period. */
export class Outage {
  /** The keys of the running lead() calls. */
  private readonly candidacies: string[] = [];
  private startedAt: number | undefined;
  private warned = false;

  /** Report outages until the returned function is called. */
  watch(key: string): () => void {
    this.candidacies.push(key);
    return () => this.candidacies.splice(this.candidacies.indexOf(key), 1);
  }

  /** Note a connection that has failed before its handshake was complete. */
  handleFailure(reason: Error | undefined, now: number): void {
    if (this.candidacies.length === 0) {
      this.end();
      return;
    }
    this.startedAt ??= now;
    if (this.warned || now - this.startedAt < WARN_AFTER) return;
    this.warned = true;
    const key = JSON.stringify(this.candidacies[0]);
    process.emitWarning(`lead of ${key} reaches no server, and keeps trying: ${reason?.message}`, "TicketingWarning");
  }

  end(): void {
    this.startedAt = undefined;
    this.warned = false;
  }
}
