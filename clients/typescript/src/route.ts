/** Chooses the address to dial next, and the backoff before it (docs/reference/client-rules.md §4). */
import { HandshakeError } from "./errors.js";
import { parseAddress } from "./inputs.js";

// The backoff (ms) doubles with each round (one failure per address), within these bounds. Jitter takes off up to half.
const MIN_BACKOFF = 25;
const MAX_BACKOFF = 1000;
// During a leader election, the backoff has a lower cap for a number of rounds.
const ELECTION_BACKOFF = 100;
const ELECTION_ROUNDS = 30;
// The backoff is reset if no connection was needed for this long.
const BACKOFF_RESET_AFTER = 2000;
// This many redirects in a row are followed without backoff. Just after an election, two may be needed.
const IMMEDIATE_REDIRECTS = 3;
// Calls fail once every address has rejected the secret or TLS settings (a "mismatch") this often in a row.
const MISMATCH_ROUNDS = 6;

/** Tries the addresses round robin, and follows redirects. An answered request resets its history. */
export class Route {
  /** A redirect can name a target that is not in addresses. */
  target: string;
  /** Since the last failure, the target has answered or a redirect has named it. */
  targetIsPresumedLeader = false;
  /** Why the last connection failed. */
  error: Error | undefined;
  /** The latest mismatch. */
  mismatch: HandshakeError | undefined;
  /** Maps host:port to the IP address that failed last. */
  readonly failedPeers = new Map<string, string>();
  /** Unlike `mismatches`, this count survives other failures. */
  private totalMismatches = 0;
  /** The position in addresses of the one tried last. */
  private index = 0;
  /** The round in which a redirect failed, or a server knew no leader. */
  private electionRound: number | undefined;
  /** A server has redirected to its own address. */
  private behindBalancer = false;
  // Consecutive counts:
  private failures = 0;
  private mismatches = 0;
  private redirects = 0;

  constructor(readonly addresses: readonly string[]) {
    this.target = addresses[0]!;
  }

  /** Reset the history, because the target has answered a request. */
  markResponsive(): void {
    this.error = this.mismatch = this.electionRound = undefined;
    this.targetIsPresumedLeader = true;
    this.failedPeers.delete(this.target); // restore the DNS order: the host's other IPs may be unreachable
    this.behindBalancer = false;
    this.failures = this.mismatches = this.totalMismatches = this.redirects = 0;
  }

  /** Reset the backoff after a long `idle`: the time from the end of the last backoff until this dial. */
  maybeResetBackoff(idle: number): void {
    if (idle <= BACKOFF_RESET_AFTER) return;
    this.electionRound = undefined;
    this.behindBalancer = false;
    this.failures = this.redirects = 0;
  }

  /** Record why a connection closed, without counting a failure or changing the target. */
  noteError(error: Error): void {
    this.error = error;
  }

  /** Count a failed connection to IP address `peer`, and move on to the next address. */
  handleFailure(error: Error, peer: string | undefined, noLeader = false): void {
    this.failures++;
    this.targetIsPresumedLeader = false;
    if (peer) this.failedPeers.set(this.target, peer);
    if (this.redirects > 0 || noLeader) this.electionRound ??= this.round();
    this.mismatches = error instanceof HandshakeError ? this.mismatches + 1 : 0;
    this.error = error;
    if (error instanceof HandshakeError) {
      this.mismatch = error;
      this.totalMismatches++;
      if (this.totalMismatches === MISMATCH_ROUNDS && this.mismatches < MISMATCH_ROUNDS) {
        // Only some addresses reject the settings, so calls will not fail early. Warn once.
        process.emitWarning(`${error.message}; still trying the other addresses`, "TicketingWarning");
      }
    }
    this.index = (this.index + 1) % this.addresses.length;
    this.target = this.addresses[this.index]!;
  }

  /**
   * Make `address` the target. Return false if it is invalid, or already the target. The connector also calls this
   * without a server's redirect, when it adopts a session to another address.
   */
  redirect(address: string): boolean {
    if (address === this.target || !parseAddress(address)) return false;
    this.redirects++;
    this.targetIsPresumedLeader = true;
    const index = this.addresses.indexOf(address);
    if (index >= 0) this.index = index;
    this.target = address;
    return true;
  }

  /** Retry quickly after a redirect to the same address: a load balancer may reach the leader next time. */
  handleBalancer(): void {
    this.failedPeers.delete(this.target); // restore the DNS order: the host's other IPs may be unreachable
    if (!this.behindBalancer) this.electionRound = this.round();
    this.behindBalancer = true;
  }

  /** Tell whether every server keeps rejecting the client's settings. */
  allMismatched(): boolean {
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

  /** Count the failed rounds through all addresses, plus the redirects beyond IMMEDIATE_REDIRECTS. */
  private round(): number {
    return Math.floor(this.failures / this.addresses.length) + Math.max(0, this.redirects - IMMEDIATE_REDIRECTS);
  }
}
