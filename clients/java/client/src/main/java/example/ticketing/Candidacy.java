package example.ticketing;

import static example.ticketing.Clock.SECOND;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;

/** Leader election (§6.3). The work has its own thread, so a lost term and the caller's interrupt never mix. */
final class Candidacy {
  private Candidacy() {}

  static <E extends Exception> void run(Engine engine, String key, Options options, Work<E> work)
      throws E, InterruptedException {
    Options waiting = options.waitUpTo(Duration.ofSeconds(Wire.MAX_WAIT_SECONDS));
    while (true) {
      CountDownLatch over = new CountDownLatch(1);
      Ticket ticket = elect(engine, key, waiting.onLost(() -> {
        over.countDown();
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
  private static <E extends Exception> void serve(Engine engine, Ticket ticket, CountDownLatch over, Work<E> work)
      throws E, InterruptedException {
    Lease lease = ticket.lease;
    CompletableFuture<Throwable> outcome = new CompletableFuture<>();
    Thread worker = Threads.create("leader", () -> {
      try {
        work.run(ticket);
        outcome.complete(null);
      } catch (Throwable e) {
        outcome.complete(e);
      }
      over.countDown();
    });
    engine.nesting.add(worker, lease.keys, lease.options.limit, 1);
    worker.start();
    Throwable failure;
    try {
      over.await();
    } finally {
      worker.interrupt();
      failure = outcome.join(); // the lease is extended meanwhile (§9.1)
      engine.nesting.add(worker, lease.keys, lease.options.limit, -1);
    }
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
