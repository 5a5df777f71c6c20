package example.ticketing;

import static example.ticketing.Clock.MILLISECOND;
import static example.ticketing.Clock.SECOND;

/**
 * A request to change a lease's expiry (§5): a renewal, Ticket.expireAfter, or a keep, which leaves the key locked
 * after the work. Each transmitted copy computes its seconds anew, capped by MAX_HOLD, the server's limit on a lock's
 * total duration. Other times are Clock nanoseconds.
 */
final class Extension extends Call {
  static final long TOTAL_TIMEOUT = 15 * SECOND;
  static final long RETRY_DELAY = 100 * MILLISECOND;

  final Wire.Mode mode;
  /** The seconds that the latest copy asked for. */
  long seconds;
  /** Once confirmed, the lease lasts at least until this instant, whichever copy was executed last. */
  long promisedUntil = Long.MAX_VALUE;
  /** Whether the call has failed unsent, because MAX_HOLD leaves no time to ask for. */
  boolean isAboveMaxHold;
  /** Whether the caller has asked for more than a second beyond MAX_HOLD. */
  boolean farAboveMaxHold;
  /** Whether a scheduled job's keep has failed because no time is left to ask for, so that one of 0 s must follow. */
  boolean isTimeOver;

  private final Lease lease;
  private final long until; // unused in a renewal, which asks for maxSeconds
  private final long maxSeconds;

  private Extension(Lease lease, Wire.Mode mode, long until, long maxSeconds, long deadline) {
    super('K', lease.token, lease.keys, lease.mask, deadline);
    forLiveTicket = true;
    this.lease = lease;
    this.mode = mode;
    this.until = until;
    this.maxSeconds = maxSeconds;
    reportsSuccess = mode == Wire.Mode.KEEP && lease.options.isScheduledJob();
  }

  /** Asks for a lease of this many seconds. */
  static Extension renewal(Lease lease, long seconds, long deadline) {
    return new Extension(lease, Wire.Mode.RENEW, 0, seconds, deadline);
  }

  /** Asks for the expiry {@code until}, but for no more than maxSeconds. */
  static Extension until(Lease lease, Wire.Mode mode, long until, long maxSeconds, long deadline) {
    return new Extension(lease, mode, until, maxSeconds, deadline);
  }

  static UnsupportedException aboveMaxHold(String keys, long maxHoldNanos) {
    return new UnsupportedException(maxHoldNanos == 0
        ? "cannot hold \"" + keys + "\" beyond one lease: set MAX_HOLD on the server, such as MAX_HOLD=24h"
        : "cannot hold \"" + keys + "\" longer than the server's MAX_HOLD of " + maxHoldNanos / SECOND + " s");
  }

  @Override
  byte[] encode(Connection server, long now) {
    boolean renews = mode == Wire.Mode.RENEW;
    // MAX_HOLD counts from the grant, which lies between grantedAfter and arrivedAt. A renewal assumes the earlier
    // time, to stay within the server's limit. Other modes assume the later one, from which Options.keep counts too.
    // They may thus ask for slightly too much, and are then retried with fewer seconds.
    long maxExpiry = (renews ? lease.grantedAfter : lease.arrivedAt) + server.maxHoldNanos;
    long wanted = renews ? maxSeconds : Math.max(1, Clock.ceilDiv(until - now, SECOND));
    seconds = Math.min(Math.min(wanted, maxSeconds), (maxExpiry - now) / SECOND);
    long end = now + seconds * SECOND;
    // The request is silently capped at MAX_HOLD. It fails if less than a second is left, if it would shorten the
    // lease although the caller did not ask for that, or if `until` is more than a second beyond the limit.
    // A scheduled job's keep must be sent, so it may shorten the lease.
    boolean shrinksUnasked = (renews || seconds < wanted) && end < lease.expires() && !reportsSuccess;
    farAboveMaxHold = !renews && until > maxExpiry + SECOND;
    isTimeOver = reportsSuccess && (until <= now || seconds < 1 && until <= now + SECOND);
    if (seconds < 1 || shrinksUnasked || farAboveMaxHold || isTimeOver) {
      isAboveMaxHold = true;
      throw aboveMaxHold(keys, server.maxHoldNanos);
    }
    promisedUntil = Math.min(promisedUntil, end);
    return Wire.extend(id, seconds, lease.options.limit, mode, flagsFor(server), text());
  }

  /** An older leader would close the connection at a flag. It extends the token, and so a slot, without it. */
  private int flagsFor(Connection server) {
    boolean hasSlot = lease.options.slots > 0 && server.hasSlots;
    boolean renewsJob = mode == Wire.Mode.RENEW && lease.options.isScheduledJob() && server.hasJobs;
    return (hasSlot ? Wire.HAS_SLOT : 0) + (renewsJob ? Wire.RENEWS_JOB : 0);
  }

  @Override
  String name() {
    return lease.options.name;
  }
}
