package example.ticketing;

import java.util.LinkedList;
import java.util.Queue;

/**
 * Runs callbacks and log calls, each once and on a new thread, because they may block or use the client. If a thread
 * cannot start, its errand waits here, and the {@link Timer} tries again. A virtual thread may use this class only
 * under the engine's lock (see {@link Pinning}).
 *
 * <p>Work must learn of a loss even while no thread can start (§9.1). So a spare thread, which was started in advance,
 * then runs the callbacks in turn. One that blocks delays the others until the shortage is over, but no renewal. On a
 * full heap the callbacks wait instead, since they would probably fail.
 */
final class Courier {
  /** Longer than a tick, because the JVM prints a warning for each thread that it cannot start. */
  private static final long RETRY_DELAY = 200 * Clock.MILLISECOND;

  private final Threads threads;
  private final Timer timer;
  // An ArrayDeque would lose its elements if it failed to grow.
  private final Queue<Errand> callbacks = new LinkedList<>();
  private final Queue<Errand> others = new LinkedList<>();
  private Thread spare;
  private boolean lacksThreads; // the latest thread was created, but did not start
  private boolean closed;
  private long retryAt;

  enum Kind {
    /** Tells work to stop. The spare thread may run it. */
    CALLBACK("lost"),
    /** Watches work that was told to stop, or cleans up after it, however long that takes. */
    WATCH("lost"),
    /** Calls the logger. Closing the client waits for it. */
    LOG("log"),
    /** Closes a socket. Closing the client waits for it. */
    CLOSE("close");

    private final String role; // names the thread

    Kind(String role) {
      this.role = role;
    }
  }

  /** Runs its body once, however often it is sent. So a sender that was interrupted by an Error can start over. */
  static final class Errand implements Runnable {
    private final Kind kind;
    private final Runnable body;
    private boolean begun;

    Errand(Kind kind, Runnable body) {
      this.kind = kind;
      this.body = body;
    }

    @Override
    public void run() {
      synchronized (this) {
        if (begun) {
          return;
        }
        begun = true;
      }
      body.run();
    }
  }

  Courier(Threads threads, Timer timer) {
    this.threads = threads;
    this.timer = timer;
  }

  synchronized void startSpare() {
    if (spare == null) {
      spare = threads.startInternal(Threads.create("spare", this::runSpare));
    }
  }

  synchronized void send(Errand errand) {
    Queue<Errand> queue = errand.kind == Kind.CALLBACK ? callbacks : others;
    queue.add(errand);
    startAll(queue);
  }

  /** Reading the clock can open a file, so it must not happen under this monitor (see Pinning). */
  synchronized void retry(long now) {
    if (!isIdle() && now >= retryAt) {
      retryAt = now + RETRY_DELAY;
      startAll(callbacks.isEmpty() ? others : callbacks);
    }
  }

  synchronized boolean isIdle() {
    return callbacks.isEmpty() && others.isEmpty();
  }

  /** Lets the spare thread exit once it has nothing to do. */
  synchronized void close() {
    closed = true;
    notifyAll();
  }

  private void startAll(Queue<Errand> queue) {
    try {
      while (!queue.isEmpty()) {
        start(queue.peek());
        queue.remove();
      }
    } catch (OutOfMemoryError e) {
      notifyAll();
      timer.noteError(e);
    }
  }

  private void start(Errand errand) {
    lacksThreads = false;
    Thread thread = Threads.create(errand.kind.role, errand);
    lacksThreads = true; // stays set if the start throws
    if (errand.kind == Kind.LOG || errand.kind == Kind.CLOSE) {
      threads.startInternal(thread);
    } else {
      thread.start();
    }
    lacksThreads = false;
  }

  private void runSpare() {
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
    Errand callback;
    synchronized (this) {
      while (!lacksThreads || callbacks.isEmpty()) {
        if (closed) {
          return false;
        }
        wait();
      }
      callback = callbacks.remove();
    }
    Thread.interrupted(); // the previous callback may have set it
    try {
      callback.run();
    } catch (Throwable e) {
      spare.getUncaughtExceptionHandler().uncaughtException(spare, e);
    }
    return true;
  }
}
