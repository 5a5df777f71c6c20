package example.ticketing;

import static example.ticketing.Clock.SECOND;

import java.time.Duration;
import java.util.concurrent.atomic.AtomicReference;

/** Leader election (§6.3). The work has its own thread, so a lost term and the caller's interrupt never mix. */
final class Candidacy {
  private Candidacy() {}

  static <E extends Exception> void run(Engine engine, String key, Options options, Work<E> work)
      throws E, InterruptedException {
    Options waiting = options.waitUpTo(Duration.ofSeconds(Wire.MAX_WAIT_SECONDS));
    while (true) {
      Event over = new Event();
      Ticket ticket = elect(engine, key, waiting.onLost(() -> {
        over.set();
        if (options.onLost != null) {
          options.onLost.run();
        }
      }));
      try {
        serve(engine, ticket, over, work);
      } finally {
        resign(ticket);
      }
      if (ticket.lease.loss == null) {
        return;
      }
    }
  }

  private static void resign(Ticket ticket) {
    try {
      ticket.release();
    } catch (TicketingException e) {
      Lease.warn(e.getMessage()); // the lock was lost, or its lease frees the key
    }
  }

  private static Ticket elect(Engine engine, String key, Options options) throws InterruptedException {
    while (true) {
      try {
        return Wait.toHold(engine, key, options).run();
      } catch (NotGrantedException | UnavailableException | IndeterminateException passing) {
        engine.pause(SECOND / 4);
      }
    }
  }

  @SuppressWarnings("unchecked") // the cast is erased, and the work throws only what this method declares
  private static <E extends Exception> void serve(Engine engine, Ticket ticket, Event over, Work<E> work)
      throws E, InterruptedException {
    Lease lease = ticket.lease;
    AtomicReference<Throwable> outcome = new AtomicReference<>();
    Event returned = new Event();
    Thread worker = Threads.create("leader", () -> {
      try {
        work.run(ticket);
      } catch (Throwable e) {
        outcome.set(e);
      }
      returned.set();
      over.set();
    });
    engine.nesting.add(worker, lease.keys, lease.options.limit, 1);
    worker.start();
    try {
      over.await();
    } finally {
      worker.interrupt();
      returned.awaitUninterruptibly(); // the lease is extended meanwhile (§9.1)
      engine.nesting.add(worker, lease.keys, lease.options.limit, -1);
    }
    Throwable failure = outcome.get();
    if (failure instanceof Error error) {
      throw error;
    }
    if (failure != null && lease.loss == null) {
      throw (E) failure;
    }
    if (failure != null && !(failure instanceof InterruptedException)) {
      Lease.warn("the former leader's work for \"" + lease.keys + "\" failed: " + failure);
    }
  }
}
