/** Where to connect next, and when (docs/reference/client-rules.md §4). */
import { HandshakeError } from "./errors.js";
import { parseAddress } from "./inputs.js";

// The pause between rounds of failed connections doubles between these two. Its upper half is random.
const MIN_BACKOFF = 25;
const MAX_BACKOFF = 1000;
// While a leader is being elected, the pause is this at most, for so many rounds.
const ELECTION_BACKOFF = 100;
const ELECTION_ROUNDS = 30;
// After so long without a connection being due, the pauses start anew.
const BACKOFF_RESET_AFTER = 2000;
// So many M or L in a row are followed at once. A cluster that has just elected may need two.
const IMMEDIATE_REDIRECTS = 3;
// So often in a row every address must refuse this client before its calls fail.
const MISMATCH_ROUNDS = 6;

/** Chooses the address of the next connection from how the earlier ones ended. */
export class Route {
  /** Not one of the addresses when an M or L has named it. */
  target: string;
  /** A redirect has named the target, or it has answered, since the last miss. */
  targetConfirmed = false;
  /** Why the last connection came to nothing. */
  error: Error | undefined;
  /** The last one since there was service. */
  mismatch: HandshakeError | undefined;
  /** By address: the IP address that has last come to nothing. */
  readonly failedPeers = new Map<string, string>();
  private totalMismatches = 0;
  /** Of the address that was tried last. */
  private index = 0;
  /** The round in which the leader turned out to be missing. */
  private electionRound: number | undefined;
  /** A server has redirected to its own address, since there was service. */
  private behindBalancer = false;
  // In a row:
  private failures = 0;
  private mismatches = 0;
  private redirects = 0;

  constructor(readonly addresses: readonly string[]) {
    this.target = addresses[0]!;
  }

  /** The target has answered a request. */
  markResponsive(): void {
    this.error = this.mismatch = this.electionRound = undefined;
    this.targetConfirmed = true;
    this.failedPeers.delete(this.target); // the other addresses of its host may be unreachable
    this.behindBalancer = false;
    this.failures = this.mismatches = this.totalMismatches = this.redirects = 0;
  }

  /** The next connection has been allowed for so long, and was not needed. */
  maybeResetBackoff(idle: number): void {
    if (idle <= BACKOFF_RESET_AFTER) return;
    this.electionRound = undefined;
    this.behindBalancer = false;
    this.failures = this.redirects = 0;
  }

  /** A connection came to nothing: the next address is tried. */
  handleFailure(error: Error, peer: string | undefined, noLeader = false): void {
    this.failures++;
    this.targetConfirmed = false;
    if (peer) this.failedPeers.set(this.target, peer);
    if (this.redirects > 0 || noLeader) this.electionRound ??= this.round();
    this.mismatches = error instanceof HandshakeError ? this.mismatches + 1 : 0;
    this.error = error;
    if (error instanceof HandshakeError) {
      this.mismatch = error;
      if (++this.totalMismatches === MISMATCH_ROUNDS && this.mismatches < MISMATCH_ROUNDS) {
        // No call fails early, so nobody would know.
        process.emitWarning(`${error.message}; still trying the other addresses`, "TicketingWarning");
      }
    }
    this.index = (this.index + 1) % this.addresses.length;
    this.target = this.addresses[this.index]!;
  }

  /** Follow an M or L. Return false if it leads nowhere. */
  redirect(address: string): boolean {
    if (address === this.target || !parseAddress(address)) return false;
    this.redirects++;
    this.targetConfirmed = true;
    const index = this.addresses.indexOf(address);
    if (index >= 0) this.index = index;
    this.target = address;
    return true;
  }

  /** A server has redirected to its own address: a load balancer is up, and may reach the leader next time. */
  handleBalancer(): void {
    this.failedPeers.delete(this.target); // as in proved
    if (!this.behindBalancer) this.electionRound = this.round();
    this.behindBalancer = true;
  }

  /** Tell whether every server refuses this client, which only other settings change. */
  allRefused(): boolean {
    return this.mismatches >= MISMATCH_ROUNDS * this.addresses.length;
  }

  /** Return how long to wait before the next connection. */
  backoff(): number {
    const round = this.round();
    if (round === 0) return 0;
    let backoff = Math.min(MAX_BACKOFF, MIN_BACKOFF * 2 ** (round - 1));
    if (this.electionRound !== undefined && round < this.electionRound + ELECTION_ROUNDS)
      backoff = Math.min(backoff, ELECTION_BACKOFF);
    return Math.floor(backoff / 2 + (Math.random() * backoff) / 2);
  }

  /** Count the rounds without service. In the first one, each address is tried at once. */
  private round(): number {
    return Math.floor(this.failures / this.addresses.length) + Math.max(0, this.redirects - IMMEDIATE_REDIRECTS);
  }
}
