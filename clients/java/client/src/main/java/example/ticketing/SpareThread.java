package example.ticketing;

/**
 * Runs the {@link Courier}'s callbacks in turn while no thread can start, because work must still learn of a loss
 * (§9.1). It is started in advance. A callback that blocks delays the others until the shortage is over, but no
 * renewal.
 */
final class SpareThread {
  private final ErrandQueue queue;
  private boolean started; // guarded by the engine's lock

  SpareThread(ErrandQueue queue) {
    this.queue = queue;
  }

  /** Call it without the engine's lock (see {@link Threads}). */
  Thread create() {
    return Threads.create("spare", this::run);
  }

  /** Starts a result of create, unless one has started already. Call it under the engine's lock. */
  void maybeStart(Thread created, Threads threads) {
    if (!started) {
      threads.startInternal(created);
      started = true;
    }
  }

  private void run() {
    boolean running = true;
    while (running) {
      try {
        running = runNextCallback();
      } catch (InterruptedException | RuntimeException | Error ignored) {
        // Nothing but close ends this thread. The JVM also ignores a failing handler of uncaught exceptions.
      }
    }
  }

  /** Waits for a callback that has no thread, and runs it. Returns false if the client has closed instead. */
  private boolean runNextCallback() throws InterruptedException {
    Courier.Errand callback = queue.takeForSpare();
    if (callback == null) {
      return false;
    }
    Thread.interrupted(); // the previous callback may have set it
    try {
      callback.run();
    } catch (Throwable e) {
      Thread self = Thread.currentThread();
      self.getUncaughtExceptionHandler().uncaughtException(self, e);
    }
    return true;
  }
}
