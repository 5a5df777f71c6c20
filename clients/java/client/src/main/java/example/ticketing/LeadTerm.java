package example.ticketing;

import static example.ticketing.Clock.SECOND;

import java.time.Duration;

/**
 * Implements {@link TicketingClient#lead}, the leader election (client-rules.md §6). An instance is one term: it wins
 * the key, then runs the work. The work has its own thread, so the interrupt for a lost term cannot be confused with an
 * interrupt of the caller.
 */
final class LeadTerm {
  private static final long STOP_WARNING_MILLIS = 1000; // interrupted work runs at least this long before a warning
  private static final long EXIT_POLL_MILLIS = 100; // the time between checks of interrupted work

  private final Courier courier;
  private final Work<?> work;
  private final Runnable onLost;
  private final Thread worker = Threads.create("leader", this::runWork);
  private final Event elected = new Event(); // set once the worker was started, or has failed to start
  private final Event termOver = new Event();
  private volatile Ticket ticket;
  // Written by the worker; read only after termOver is set.
  private Throwable failure;
  private boolean lostEarly; // the lock was lost before the work was done

  private LeadTerm(Courier courier, Work<?> work, Runnable onLost) {
    this.courier = courier;
    this.work = work;
    this.onLost = onLost;
  }

  @SuppressWarnings("unchecked") // the cast is erased, and the work throws only what this method declares
  static <E extends Exception> void run(Engine engine, String key, Options options, Work<E> work)
      throws E, InterruptedException {
    Options waiting = options.waitUpTo(Duration.ofSeconds(Wire.MAX_WAIT_SECONDS));
    while (true) {
      LeadTerm term = new LeadTerm(engine.courier, work, options.onLost);
      term.lead(elect(engine, key, waiting.onLost(term::handleLoss)));
      if (term.failure instanceof Error error) {
        throw error;
      }
      if (!term.lostEarly) {
        if (term.failure instanceof InterruptedException && term.ticket.lease.loss() != null) {
          throw term.ticket.notHeld(); // the loss caused the interrupt
        }
        if (term.failure != null) {
          throw (E) term.failure;
        }
        return;
      }
      if (term.failure != null && !(term.failure instanceof InterruptedException)) {
        Lease.warn("the former leader's work for \"" + key + "\" failed: " + term.failure);
      }
    }
  }

  private static Ticket elect(Engine engine, String key, Options options) throws InterruptedException {
    while (true) {
      try {
        return Wait.toLead(engine, key, options, 0).run();
      } catch (NotGrantedException | UnavailableException | IndeterminateException retryable) {
        engine.sleep(SECOND / 4);
      }
    }
  }

  private void lead(Ticket granted) throws InterruptedException {
    ticket = granted;
    try {
      worker.start();
    } catch (OutOfMemoryError noThread) {
      ticket.endTerm();
      throw noThread;
    } finally {
      elected.set();
    }
    try {
      termOver.await();
    } catch (InterruptedException | OutOfMemoryError e) { // a full heap has no room for the former
      worker.interrupt();
      startExitWatch();
      throw e;
    } finally { // also after an error, because the caller may hold other locks around the work
      termOver.awaitUninterruptibly(); // the lease is extended meanwhile (§9.1)
    }
    // This work, or work nested in it, is stuck in System.exit (see JvmExit). So neither return normally nor
    // campaign again.
    if (ticket.lease.trapped) {
      throw ticket.notHeld();
    }
  }

  /**
   * Runs watchExit on a new thread, or on this one if none can be started. A new thread leaves this one free to wait
   * for termOver: a ForkJoinPool adds a spare thread for one that waits for an Event, but not for one that polls.
   */
  private void startExitWatch() {
    try {
      Threads.create("exit", this::watchExit).start();
    } catch (OutOfMemoryError noThread) {
      watchExit();
    }
  }

  /**
   * Watches interrupted work until the term is over. If the work is trapped, ends the term without a release, once the
   * JVM may halt (see JvmExit.mayHalt).
   */
  private void watchExit() {
    while (worker.isAlive() && !termOver.isSet()) {
      JvmExit.checkWork(worker, ticket);
      if (ticket.lease.trapped && JvmExit.mayHalt()) {
        termOver.set();
      }
      try {
        worker.join(EXIT_POLL_MILLIS);
      } catch (InterruptedException ignored) {
        // The work has been interrupted already.
      }
    }
  }

  private void runWork() {
    try {
      if (ticket.beginJob()) {
        work.run(ticket);
      }
    } catch (Throwable e) {
      failure = e;
    }
    try {
      lostEarly = ticket.wasLostEarly();
      ticket.endTerm();
    } catch (Error e) { // lead must not return normally, because the work may have been cut short
      ticket.lease.markHolderGone(Lease.State.DOUBTFUL_RELEASE);
      failure = failure == null || failure instanceof InterruptedException ? e : failure;
    } finally {
      termOver.set();
    }
  }

  /**
   * Interrupts the work and calls onLost, because the lock is lost. This may run on the courier's spare thread, so it
   * waits neither for the work nor for a logger.
   */
  private void handleLoss() {
    elected.awaitUninterruptibly();
    worker.interrupt();
    if (onLost != null) {
      onLost.run();
    }
    courier.send(new Courier.Errand(Courier.Kind.WATCH, this::watchLostWork));
  }

  /** Warns if the work keeps running: some calls, such as a socket's accept, ignore interrupts. */
  private void watchLostWork() {
    if (onLost == null) {
      Lease.warn(ticket.lease.loss());
    }
    try {
      worker.join(Math.max(STOP_WARNING_MILLIS, ticket.lease.noticeLeft() / Clock.MILLISECOND));
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
    if (!termOver.isSet()) {
      Lease.warn("the former leader's work for \"" + ticket.lease.keys + "\" still runs after its interrupt, so there"
          + " may be two leaders; stop it in onLost");
    }
    watchExit();
  }
}
