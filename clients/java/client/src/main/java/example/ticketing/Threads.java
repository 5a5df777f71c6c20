package example.ticketing;

import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;

/** The client's threads are daemons, so they never keep the JVM alive. */
final class Threads {
  private Threads() {}

  static Thread create(String job, Runnable body) {
    Thread thread = new Thread(body, "ticketing-" + job);
    thread.setDaemon(true);
    return thread;
  }

  static long jitter(long nanos) {
    return ThreadLocalRandom.current().nextLong(nanos / 2, nanos + 1);
  }

  /** Sleeps between half of this time and all of it, or until an interrupt, which stays set. */
  static void backOff(long nanos) {
    try {
      TimeUnit.NANOSECONDS.sleep(jitter(nanos));
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  /** Sleeps even if the thread is already interrupted, so that a retry loop does not spin. */
  static void backOffUninterruptibly(long nanos) {
    boolean interrupted = Thread.interrupted();
    backOff(nanos);
    if (interrupted) {
      Thread.currentThread().interrupt();
    }
  }
}
