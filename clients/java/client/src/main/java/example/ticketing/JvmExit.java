package example.ticketing;

import java.util.Arrays;

/**
 * Detects work that the JVM's exit has <em>trapped</em>. System.exit never returns, and waits for the shutdown hooks.
 * So if the work calls it, a hook that waits for the work would hang for good, while the lease is renewed.
 *
 * <p>Nobody waits for trapped work. Threads that it has started run until the halt, so its key is not released, and
 * its lease is renewed even after the client's close. The same goes for the locks that it runs under: those that the
 * work has taken, and those around its call of lead.
 *
 * <p>Work that joins a task which calls System.exit is not detected. It looks like slow work while an unrelated thread
 * exits, and that must be waited for.
 */
final class JvmExit {
  private JvmExit() {}

  /** Looks at work that was told to stop. If it is trapped, marks its lease, and logs that once. */
  static synchronized void checkWork(Thread worker, Ticket ticket) {
    Lease lease = ticket.lease;
    if (!lease.trapped && hasBegun() && callsExit(worker.getStackTrace())) {
      lease.trap(worker);
      ticket.resign();
      warn("the leader's work for \"" + lease.keys + "\" does not return after System.exit, so its key stays locked"
          + " until the lease expires");
    }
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
