package example.ticketing;

import static example.ticketing.Clock.SECOND;

import java.lang.System.Logger.Level;

/**
 * Logs that the work of a candidate's term does not return although it was told to. Each of the two messages is logged
 * at most once. Only the candidate's campaigner thread uses it.
 */
final class SlowWork {
  /** How long a stopped candidate waits for its work before it logs that. Docker kills after 10 s. */
  private static final long SLOW_STOP = 5 * SECOND;

  private final Engine engine;
  private final String key;
  private final Lease lease;
  private long overrunAt = Long.MAX_VALUE; // when lost work must have returned
  private boolean overrunLogged;
  private long slowStopAt = Long.MAX_VALUE; // when stopped work is logged
  private boolean slowStopLogged;

  SlowWork(Engine engine, String key, Lease lease) {
    this.engine = engine;
    this.key = key;
    this.lease = lease;
  }

  /** Called while the work of a stopped candidate runs. Logs if that takes long: it may be waiting for itself. */
  void checkStop() {
    if (slowStopLogged) {
      return;
    }
    slowStopAt = Math.min(slowStopAt, Clock.now() + SLOW_STOP);
    if (Clock.now() >= slowStopAt) {
      slowStopLogged = true;
      JvmExit.warn("the stopped candidate for \"" + key + "\" still waits for its work, which must return, and must"
          + " not wait for its own candidate");
    }
  }

  /** Called while work runs whose lock is lost. Logs if the lease has expired. A freed key leaves the usual margin. */
  void checkOverrun() {
    if (overrunLogged) {
      return;
    }
    overrunAt = Math.min(overrunAt, engine.get(lease::stopDeadline));
    if (Clock.now() >= overrunAt) {
      overrunLogged = true;
      Lease.log(Level.ERROR, "the former leader's work for \"" + key + "\" still runs after its lease has expired, so"
          + " there may be two leaders", null);
    }
  }
}
