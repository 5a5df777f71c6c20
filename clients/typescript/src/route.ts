/** Where to connect next, and when (docs/reference/client-rules.md §4). */
import { HandshakeError } from "./errors.js";
import { parseAddress } from "./inputs.js";

// The pause between rounds of failed connections doubles between these two. Its upper half is random.
const PAUSE_MIN = 25;
const PAUSE_MAX = 1000;
// While a leader is being elected, the pause is this at most, for so many rounds.
const PAUSE_ELECTION = 100;
const ELECTION_ROUNDS = 30;
// After so long without a connection being due, the pauses start anew.
const PAUSE_MEMORY = 2000;
// So many M or L in a row are followed at once. A cluster that has just elected may need two.
const FREE_STEERS = 3;
// So often in a row every address must refuse this client before its calls fail.
const REFUSAL_ROUNDS = 6;

/** Chooses the address of the next connection from how the earlier ones ended. */
export class Route {
  /** Not one of the addresses when an M or L has named it. */
  target: string;
  /** A redirect has named the target, or it has answered, since the last miss. */
  vouched = false;
  /** Why the last connection came to nothing. */
  error: Error | undefined;
  /** The last one since there was service. */
  refusal: HandshakeError | undefined;
  /** By address: the IP address that has last come to nothing. */
  readonly failedPeers = new Map<string, string>();
  private allRefusals = 0;
  /** Of the address that was tried last. */
  private place = 0;
  /** The round in which the leader turned out to be missing. */
  private election: number | undefined;
  /** A server has redirected to its own address, since there was service. */
  private balanced = false;
  // In a row:
  private misses = 0;
  private refusals = 0;
  private steers = 0;

  constructor(readonly addresses: readonly string[]) {
    this.target = addresses[0]!;
  }

  /** The target has answered a request. */
  proved(): void {
    this.error = this.refusal = this.election = undefined;
    this.vouched = true;
    this.failedPeers.delete(this.target); // the other addresses of its host may be unreachable
    this.balanced = false;
    this.misses = this.refusals = this.allRefusals = this.steers = 0;
  }

  /** The next connection has been allowed for so long, and was not needed. */
  rested(idle: number): void {
    if (idle <= PAUSE_MEMORY) return;
    this.election = undefined;
    this.balanced = false;
    this.misses = this.steers = 0;
  }

  /** A connection came to nothing: the next address is tried. */
  missed(error: Error, peer: string | undefined, noLeader = false): void {
    this.misses++;
    this.vouched = false;
    if (peer) this.failedPeers.set(this.target, peer);
    if (this.steers > 0 || noLeader) this.election ??= this.round();
    this.refusals = error instanceof HandshakeError ? this.refusals + 1 : 0;
    this.error = error;
    if (error instanceof HandshakeError) {
      this.refusal = error;
      if (++this.allRefusals === REFUSAL_ROUNDS && this.refusals < REFUSAL_ROUNDS) {
        // No call fails early, so nobody would know.
        process.emitWarning(`${error.message}; still trying the other addresses`, "TicketingWarning");
      }
    }
    this.place = (this.place + 1) % this.addresses.length;
    this.target = this.addresses[this.place]!;
  }

  /** Follow an M or L. Return false if it leads nowhere. */
  steer(address: string): boolean {
    if (address === this.target || !parseAddress(address)) return false;
    this.steers++;
    this.vouched = true;
    const place = this.addresses.indexOf(address);
    if (place >= 0) this.place = place;
    this.target = address;
    return true;
  }

  /** A server has redirected to its own address: a load balancer is up, and may reach the leader next time. */
  handleBalancer(): void {
    this.failedPeers.delete(this.target); // as in proved
    if (!this.balanced) this.election = this.round();
    this.balanced = true;
  }

  /** Tell whether every server refuses this client, which only other settings change. */
  refused(): boolean {
    return this.refusals >= REFUSAL_ROUNDS * this.addresses.length;
  }

  /** Return how long to wait before the next connection. */
  pause(): number {
    const round = this.round();
    if (round === 0) return 0;
    let pause = Math.min(PAUSE_MAX, PAUSE_MIN * 2 ** (round - 1));
    if (this.election !== undefined && round < this.election + ELECTION_ROUNDS) pause = Math.min(pause, PAUSE_ELECTION);
    return Math.floor(pause / 2 + (Math.random() * pause) / 2);
  }

  /** Count the rounds without service. In the first one, each address is tried at once. */
  private round(): number {
    return Math.floor(this.misses / this.addresses.length) + Math.max(0, this.steers - FREE_STEERS);
  }
}
