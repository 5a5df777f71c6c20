package example.ticketing.shedlock;

import example.ticketing.NotHeldException;
import example.ticketing.Ticket;
import example.ticketing.TicketingClient;
import example.ticketing.TicketingException;
import java.util.concurrent.TimeUnit;
import net.javacrumbs.shedlock.core.LockConfiguration;

/**
 * Repeats an unlock that an outage has failed. Otherwise every host would skip the job until lockAtMostFor.
 *
 * <p>It releases by token, once lockAtLeastFor is over. It gives up at lockAtMostFor, because the lock has then
 * expired, and a new cluster may grant the same token. A closed client or an interrupt ends it too.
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
    long atLeastNanos = TimeUnit.NANOSECONDS.convert(configuration.getLockAtLeastFor());
    long atMostNanos = TimeUnit.NANOSECONDS.convert(configuration.getLockAtMostFor());
    try {
      while (ageNanos() < atLeastNanos) {
        TimeUnit.NANOSECONDS.sleep(atLeastNanos - ageNanos());
      }
      while (ageNanos() < atMostNanos) {
        boolean isFinal = tryRelease();
        if (isFinal) {
          return;
        }
        Thread.sleep(TicketingLockProvider.RETRY_DELAY.toMillis());
      }
    } catch (InterruptedException e) {
      warnStillLocked("the thread was interrupted");
    }
  }

  /** Returns false after an outage, and true if another try would change nothing. */
  private boolean tryRelease() {
    try {
      client.release(ticket.keys().get(0), ticket.token());
    } catch (NotHeldException alreadyFree) {
      return true;
    } catch (TicketingException e) {
      if (TicketingLockProvider.isOutage(e)) {
        return false;
      }
      warnStillLocked(e.getMessage());
    }
    return true;
  }

  private long ageNanos() {
    return System.nanoTime() - lockedAt;
  }

  private void warnStillLocked(String why) {
    TicketingLockProvider.warn("cannot unlock \"" + configuration.getName()
        + "\", so it may stay locked until lockAtMostFor (" + configuration.getLockAtMostFor() + "): " + why);
  }
}
