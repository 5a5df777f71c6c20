/** Warns when lead reaches no server. It never fails for that, and would look like a standby (client-rules.md §6.3). */
import { SECOND } from "./state.js";

/** From the first failed connection. A failover is over by then. */
const WARN_AFTER = 5 * SECOND;

/** The time during which no server answers a hello. */
export class Outage {
  /** The keys of the calls of lead that run. */
  private readonly candidacies: string[] = [];
  /** When the first connection failed. */
  private startedAt: number | undefined;
  private warned = false;

  /** Have outages reported until the result is called. */
  watch(key: string): () => void {
    this.candidacies.push(key);
    return () => this.candidacies.splice(this.candidacies.indexOf(key), 1);
  }

  /** A connection has ended before its hello was answered. */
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
