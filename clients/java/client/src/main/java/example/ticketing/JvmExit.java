package example.ticketing;

/** Tells whether the JVM is exiting, and logs while it does. */
final class JvmExit {
  private JvmExit() {}

  /** Whether the shutdown hooks have started. */
  static boolean hasBegun() {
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
