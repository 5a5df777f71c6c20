package example.ticketing.shedlock;

import example.ticketing.NotHeldException;
import example.ticketing.Ticket;
import example.ticketing.TicketingClient;
import example.ticketing.TicketingException;
import java.time.Duration;
import java.util.concurrent.TimeUnit;
import net.javacrumbs.shedlock.core.LockConfiguration;

/**
 * Repeats an unlock that an outage has failed. Otherwise every host would skip the job until lockAtMostFor.
 *
 * <p>It is done as soon as a server answers, and does not wait for lockAtLeastFor: a server that has lost its state
 * may grant the same token to another holder, whose key a late release would free. It gives up at lockAtMostFor, and
 * leaves the lease to expire. That is not logged, because the unlock has already thrown. A closed client or an
 * interrupt ends it too.
 */
final class UnlockRetry {
  private final TicketingClient client;
  private final Ticket ticket;
  private final LockConfiguration configuration;
  /** The System.nanoTime from which lockAtLeastFor and lockAtMostFor count. */
  private final long lockedAt;

  UnlockRetry(TicketingClient client, Ticket ticket, LockConfiguration configuration, long lockedAt) {
    this.client = client;
    this.ticket = ticket;
    this.configuration = configuration;
    this.lockedAt = lockedAt;
  }

  /** Starts a daemon thread, which inherits none of the job's thread-local values. */
  void start() {
    Thread thread = new Thread(null, this::run, "ticketing-unlock-" + configuration.getName(), 0, false);
    thread.setDaemon(true);
    thread.start();
  }

  private void run() {
    long atMostNanos = TimeUnit.NANOSECONDS.convert(configuration.getLockAtMostFor());
    try {
      while (ageNanos() < atMostNanos) {
        boolean mustRepeat = unlockOnce();
        if (!mustRepeat) {
          return;
        }
        Thread.sleep(TicketingLockProvider.RETRY_DELAY.toMillis());
      }
    } catch (InterruptedException e) {
      warnStillLocked("the thread was interrupted");
    }
  }

  /** Keeps the key for the rest of lockAtLeastFor, or else releases it. Returns whether that must be repeated. */
  private boolean unlockOnce() {
    long atLeastNanos = TimeUnit.NANOSECONDS.convert(configuration.getLockAtLeastFor());
    long restNanos = atLeastNanos - ageNanos();
    try {
      if (restNanos > 0) {
        ticket.keepFor(Duration.ofNanos(restNanos));
      } else {
        // After a failed keep, the ticket has expired by now, and its own release would await no answer.
        client.release(ticket.keys().get(0), ticket.token());
      }
      return false;
    } catch (NotHeldException e) {
      // A ticket whose keep is unanswered expires at lockAtLeastFor. The server may then still have the lock.
      return restNanos > 0 && ageNanos() >= atLeastNanos;
    } catch (TicketingException e) {
      if (TicketingLockProvider.isOutage(e)) {
        return true;
      }
      warnStillLocked(e.getMessage());
      return false;
    }
  }

  private long ageNanos() {
    return System.nanoTime() - lockedAt;
  }

  private void warnStillLocked(String why) {
    TicketingLockProvider.warn("cannot unlock \"" + configuration.getName()
        + "\", so it may stay locked until lockAtMostFor (" + configuration.getLockAtMostFor() + "): " + why);
  }
}
