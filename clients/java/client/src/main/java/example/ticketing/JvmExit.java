package example.ticketing;

import static example.ticketing.Clock.SECOND;

import java.util.Arrays;

/**
 * Detects work that the JVM's exit has <em>trapped</em>. System.exit never returns, and waits for the shutdown hooks.
 * So if the work calls it, a hook that waits for the work would hang for good, while the lease is renewed.
 *
 * <p>Nobody waits for trapped work. Its key is not released, because threads that it has started run until the halt.
 *
 * <p>The work is also trapped if it joins a task that calls System.exit. Nothing shows whose task a thread runs. So
 * that is assumed once the work has stayed in a wait without a timeout for a whole lease.
 */
final class JvmExit {
  private final Thread worker;
  private final Lease lease;
  private long giveUpAt = Long.MAX_VALUE; // when work that may be joining an exiting task counts as trapped
  private boolean trapped;

  JvmExit(Thread worker, Lease lease) {
    this.worker = worker;
    this.lease = lease;
  }

  /** Looks at work that was told to stop. Returns whether it is trapped, and logs that once. */
  synchronized boolean poll() {
    if (trapped || !hasBegun()) {
      return trapped;
    }
    long leaseFromNow = Clock.now() + lease.options.leaseSeconds * SECOND;
    giveUpAt = mayJoinExitingTask() ? Math.min(giveUpAt, leaseFromNow) : Long.MAX_VALUE;
    trapped = callsExit(worker.getStackTrace()) || Clock.now() >= giveUpAt;
    if (trapped) {
      warn("the leader's work for \"" + lease.keys + "\" does not return after System.exit, so its key stays locked"
          + " until the lease expires");
    }
    return trapped;
  }

  private boolean mayJoinExitingTask() {
    if (worker.getState() != Thread.State.WAITING) {
      return false;
    }
    return Thread.getAllStackTraces().entrySet().stream()
        .anyMatch(thread -> !thread.getKey().getName().equals("main") && callsExit(thread.getValue()));
  }

  /** The handler of a signal such as SIGTERM does not count: it bypasses Runtime.exit. */
  private static boolean callsExit(StackTraceElement[] stack) {
    return Arrays.stream(stack)
        .anyMatch(frame -> frame.getClassName().equals("java.lang.Runtime") && frame.getMethodName().equals("exit"));
  }

  /** Whether the shutdown hooks have started. */
  private static boolean hasBegun() {
    try {
      Runtime.getRuntime().removeShutdownHook(Thread.currentThread()); // a running thread is no pending hook
      return false;
    } catch (IllegalStateException shuttingDown) {
      return true;
    } catch (SecurityException unknown) {
      return false;
    }
  }

  /** Logs a warning. During the exit it also goes to stderr, because java.util.logging then drops its handlers. */
  static void warn(String message) {
    Lease.warn(message);
    if (hasBegun()) {
      System.err.println("ticketing: " + message);
    }
  }
}
