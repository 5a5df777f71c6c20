package example.ticketing;

import java.util.Arrays;

/**
 * Detects work that the JVM's exit has <em>trapped</em>. System.exit never returns, and waits for the shutdown hooks.
 * So if the work calls it, a hook that waits for the work would hang for good, while the lease is renewed.
 *
 * <p>Nobody waits for trapped work. Its key is not released, because threads that it has started run until the halt.
 *
 * <p>Work that joins a task which calls System.exit is not detected. It looks like slow work while an unrelated thread
 * exits, and that must be waited for.
 */
final class JvmExit {
  private final Thread worker;
  private final Lease lease;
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
    trapped = callsExit(worker.getStackTrace());
    if (trapped) {
      warn("the leader's work for \"" + lease.keys + "\" does not return after System.exit, so its key stays locked"
          + " until the lease expires");
    }
    return trapped;
  }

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
